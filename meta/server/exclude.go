package server

import (
	"context"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/lease"
)

// exclude begins changes by a session that it did not make under leases. Until done, no other session has a lease
// on the returned inodes, except a page lease on a file whose bytes stay.
func (l *leadership) exclude(ctx context.Context, session dfs.SessionID, commands []meta.Command, wanted []uint64) (inos []dfs.Ino, done func(), err error) {
	changed := lease.Footprint(commands)
	names, victims, inos := changed.Names, changed.Victims, changed.Inodes
	if len(commands) == 1 {
		for _, f := range l.leases.StripedCommits(&commands[0]) {
			inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return ino == f.Ino })
		}
	}
	if len(inos) == 0 {
		return nil, func() {}, nil
	}
	if err := l.recallUnsent(ctx, session, inos...); err != nil {
		return nil, nil, err
	}
	same := slices.DeleteFunc(slices.Clone(inos), func(ino dfs.Ino) bool {
		_, written := slices.BinarySearch(changed.Written, ino)
		return written
	})
	extra, err := l.smallWanted(inos, wanted)
	if err != nil {
		return nil, nil, err
	}
	unlock, err := l.leases.LockNames(ctx, names)
	if err != nil {
		return nil, nil, err
	}
	guard := slices.ContainsFunc(commands, func(c meta.Command) bool { return meta.TraitsOf(c.Op).Guards })
	needed := inos
	err = l.leases.Optionally(ctx, session, extra, true, l.history.SpaceIsShort, func(ctx context.Context, extra []dfs.Ino) error {
		if inos = needed; len(extra) > 0 {
			inos = slices.Compact(slices.Sorted(slices.Values(slices.Concat(needed, extra))))
		}
		return l.leases.ChangeKeeping(ctx, session, inos, same, guard)
	})
	if err != nil {
		unlock()
		return nil, nil, err
	}
	first := inos
	done = func() { l.leases.Done(first, guard); unlock() }
	if len(victims) == 0 {
		return inos, done, nil
	}
	// The inodes that the names lead to change too. No other change can replace them now, because the folders and
	// the names are locked.
	var children []dfs.Ino
	err = l.s.read(ctx, func(v meta.View) error {
		children = children[:0]
		for _, n := range victims {
			attr, err := v.Lookup(dfs.Cred{Checked: true}, n.Parent, n.Name)
			if _, failure := verdict(err); failure != nil {
				return failure
			}
			if ino := lease.Present(attr.Ino); err == nil && !slices.Contains(inos, ino) && !slices.Contains(children, ino) {
				children = append(children, ino)
			}
		}
		return nil
	})
	if err == nil && len(children) > 0 {
		slices.Sort(children)
		err = l.leases.ChangeKeeping(ctx, session, children, children, false)
	}
	if err != nil {
		done()
		return nil, nil, err
	}
	return append(slices.Clone(inos), children...), func() { l.leases.Done(children, false); l.leases.Done(first, guard); unlock() }, nil
}

// Bounds of inodes that a session expects to change.
const (
	wantedMax  = 1024
	smallBytes = 1 << 20 // size of the largest small file. Other sessions would pay too much for the pages of a larger one
)

// smallWanted returns the wanted small files that may go with the inodes of a change. They must be of the same area, which the session may see.
func (l *leadership) smallWanted(inos []dfs.Ino, wanted []uint64) (all []dfs.Ino, err error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	err = l.s.node.LocalRead(func(v meta.View) error {
		all = nil
		first, err := v.GetAttr(inos[0])
		if err != nil {
			_, failure := verdict(err)
			return failure
		}
		for _, ino := range wanted {
			a, err := v.GetAttr(dfs.Ino(ino))
			if _, failure := verdict(err); failure != nil {
				return failure
			}
			if err == nil && !a.IsDir() && a.Size <= smallBytes && a.Area == first.Area {
				all = append(all, a.Ino)
			}
		}
		return nil
	})
	return all, l.s.failure(err)
}
