package query

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

var (
	always  = lifetime{0, stillPresent}
	onlyNow = lifetime{stillPresent - 1, stillPresent}
)

// member is an inode, with a time in which it is below some folder.
type member struct {
	ino    dfs.Ino
	dir    bool
	listed bool // its path has no hidden folder
	lifetime
}

// ExtentsBelow calls fn for the extents of a file, or of a folder tree with its trash, snapshots and old versions.
// It returns the number of files and folders outside of those.
func ExtentsBelow(v meta.View, top dfs.Ino, fn func(dfs.Extent) error) (count uint64, err error) {
	err = eachBelow(v, top, func(m member) error {
		if m.listed {
			count++
		}
		if m.dir {
			return nil
		}
		bodies := map[uint64]lifetime{} // many versions of an inode share one
		err := eachDuring(v, row.KindInode, uint64(m.ino), m.lifetime, func(_, stored []byte, l lifetime) error {
			in, err := row.DecodeInode(m.ino, stored)
			if err != nil || in.Alloc == 0 {
				return err
			}
			if earlier, is := bodies[in.BodyOf()]; is {
				l.born = earlier.born
			}
			bodies[in.BodyOf()] = l
			return nil
		})
		for body, l := range bodies {
			if err != nil {
				break
			}
			err = eachDuring(v, row.KindExtent, body, l, func(k, stored []byte, _ lifetime) error {
				return meta.EachRecord(k, stored, func(_ dfs.Ino, e dfs.Extent) error { return fn(e) })
			})
		}
		return err
	})
	return count, err
}

// eachDuring calls fn for the rows of one inode or body within a time, the older versions of a row first.
func eachDuring(v meta.View, kind byte, number uint64, during lifetime, fn func(k, row []byte, l lifetime) error) error {
	return eachBetween(v, row.Key1(kind, number), row.After(kind, number), func(k, stored []byte, l lifetime) error {
		if both, ok := l.overlap(during); ok {
			return fn(k, stored, both)
		}
		return nil
	})
}

// topMember returns where a walk begins. top may be a hidden folder, or in one.
func topMember(v meta.View, top dfs.Ino) (member, error) {
	rows, in, err := v.Behind(top)
	if err != nil {
		return member{}, err
	}
	m := member{top.Real(), in.IsDir(), !top.IsHidden(), always}
	switch {
	case top.InSnapshot():
		m.lifetime = lifetime{rows.SnapshotNumber - 1, rows.SnapshotNumber}
	case top.InTrash() || !m.dir:
		m.lifetime = onlyNow
	case top.IsHidden():
		m.last = onlyNow.born
	}
	return m, nil
}

// eachBelow is Tree with the trash, the snapshots and the old versions of each folder. It walks all snapshots at once, because they share most rows.
func eachBelow(v meta.View, top dfs.Ino, fn func(member) error) error {
	first, err := topMember(v, top)
	if err != nil {
		return err
	}
	var todo []member
	seen := map[member]bool{} // the snapshots of several folders lead to the same past
	visit := func(m member) error {
		if m.dir && !seen[m] {
			if todo = append(todo, m); !m.listed {
				seen[m] = true
			}
		}
		return fn(m)
	}
	for err = visit(first); err == nil && len(todo) > 0; {
		at := todo[len(todo)-1]
		if todo = todo[:len(todo)-1]; !top.InTrash() {
			err = at.eachEntry(v, visit)
		}
		if err == nil && at.has(stillPresent) {
			err = at.eachTrashed(v, visit)
		}
	}
	if err != nil || !first.dir || !first.listed {
		return err
	}
	return eachVersionBelow(v, top, func(_ string, o *row.OldVersion) (bool, error) {
		if o.Ino == 0 {
			return true, nil
		}
		return true, fn(member{ino: o.Ino, lifetime: onlyNow})
	})
}

func (m member) eachEntry(v meta.View, fn func(member) error) error {
	return eachDuring(v, row.KindDentry, uint64(m.ino), m.lifetime, func(_, stored []byte, l lifetime) error {
		list, err := row.DecodeDentries(stored)
		for _, e := range list {
			child := member{e.Ino, e.Mode == dfs.TypeDir, m.listed && l.has(stillPresent), l}
			if child.dir && child.listed { // it also shows the snapshots from before it came here
				child.lifetime = always
			}
			if err := fn(child); err != nil {
				return err
			}
		}
		return err
	})
}

func (m member) eachTrashed(v meta.View, fn func(member) error) error {
	return v.Rows.Scan(row.Key1(row.KindTrash, uint64(m.ino)), row.After(row.KindTrash, uint64(m.ino)), func(k, stored []byte) (bool, error) {
		t, err := row.DecodeTrashed(m.ino, dfs.Ino(row.Number(k, 1)), stored)
		if err != nil {
			return false, err
		}
		return true, fn(member{t.Ino, t.Mode == dfs.TypeDir, false, onlyNow})
	})
}
