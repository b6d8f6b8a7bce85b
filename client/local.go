package client

import (
	"context"
	"strings"
	"time"

	"dfs"
	"dfs/internal/access"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// This file makes changes in memory, under exclusive leases. It follows the rules of package meta:
// the leader must later get the same result. If a rule is missing here, or something is not cached,
// ok is false, and the leader makes the change.

// local makes one change in memory and queues it. make changes the cached inodes and returns the
// change, or nil if that is impossible here.
func (fs *FS) local(r *receipt.Receipt, cred dfs.Cred, make func(l *leases, at dfs.Time) *change) bool {
	l := fs.leases
	if !fs.mayChangeHere(cred) || !l.valid() || !fs.changes.open() {
		return false
	}
	s := fs.link.current.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.valid() || fs.link.current.Load() != s || s.reader.Load() {
		return false
	}
	at := fs.leases.stamp(fs.link.leaderTime())
	c := make(l, at)
	if c == nil {
		return false
	}
	c.session, c.receipt = s, r
	c.mutation.Cred = rpc.CredToProto(cred)
	c.mutation.Time = rpc.TimeToProto(at)
	c.bytes += 256
	fs.advice.changedHere(c.mutation, c.inos, c.named)
	fs.polling.End(folderOf(c.mutation))
	fs.changes.add(c)
	l.wakeEvictLocked()
	return true
}

// mayChangeHere reports whether a caller's changes may be made in memory. The leader checks permissions that the
// kernel has not checked, and refuses what a restricted session may not do.
func (fs *FS) mayChangeHere(cred dfs.Cred) bool {
	return cred.Checked && fs.cfg.Restrict&dfs.ReadOnly == 0
}

// time returns the leader's clock, as far as the client knows it.
func (fs *FS) time() dfs.Time {
	fs.leases.mu.Lock()
	defer fs.leases.mu.Unlock()
	return fs.leases.stamp(fs.link.leaderTime())
}

// stampBack is how far the leader's clock must go back before the times of changes follow. It has been set right then.
const stampBack = 10 * time.Second

// stamp returns the time of a change in memory, by the leader's clock. Each is later than the last, although the estimate of that
// clock wavers.
//
// +checklocks:l.mu
func (l *leases) stamp(now time.Time) dfs.Time {
	if last := l.stamped.Time(); !now.After(last) && last.Sub(now) < stampBack {
		now = last.Add(time.Nanosecond)
	}
	l.stamped = dfs.TimeOf(now)
	return l.stamped
}

// after reports whether the inodes may change at that time: not before their last change.
func after(at dfs.Time, nodes ...*cachedInode) bool {
	for _, n := range nodes {
		if n != nil && at.Compare(n.attr.Ctime) < 0 {
			return false
		}
	}
	return true
}

// folder returns a folder whose names can be changed in memory, else nil. A new file may replace an object
// that stands aside, which the leader has to remove.
//
// +checklocks:l.mu
func (l *leases) folder(ino dfs.Ino) *cachedInode {
	n := l.useLocked(ino)
	if n == nil || !n.changeable() || !n.attr.IsDir() || n.attr.Nlink < 2 || n.attr.Flags&(access.Protections|dfs.FlagAside) != 0 {
		return nil
	}
	return n
}

// inode returns an inode that can be changed in memory, else nil.
//
// +checklocks:l.mu
func (l *leases) inode(ino dfs.Ino) *cachedInode {
	if n := l.useLocked(ino); n != nil && n.changeable() && n.queuedCommits == 0 && n.attr.Flags&access.Protections == 0 {
		return n
	}
	return nil
}

// nameable reports whether a name is valid and has no special meaning.
func nameable(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= dfs.NameMax && strings.IndexByte(name, '/') < 0 && strings.IndexByte(name, 0) < 0
}

// makeLocal is Create in memory. ungranted says that only a grant for the account of attr is missing.
func (fs *FS) makeLocal(ctx context.Context, cred dfs.Cred, c *metapb.Create) (attr dfs.Attr, ok, ungranted bool) {
	s := fs.link.current.Load()
	parent, name, typ := dfs.Ino(c.Parent), string(c.Name), c.Mode&dfs.TypeMask
	isDir := typ == dfs.TypeDir
	ok = fs.local(receipt.Of(ctx), cred, func(l *leases, at dfs.Time) *change {
		dir := l.folder(parent)
		if dir == nil || fs.link.full.Load() || !nameable(name) || !dir.attr.Layout.Valid() || isDir && dir.attr.Nlink >= dfs.LinkMax || !after(at, dir) {
			return nil
		}
		if ino, known := dir.find(name); !known || ino != 0 {
			return nil
		}
		if dir.attr.Flags&dfs.FlagDefaultACL != 0 && typ != dfs.TypeLink {
			return nil // the ACL is not cached
		}
		attr = dfs.Attr{
			Mode: typ | c.Mode&0o7777&^(c.Umask&0o777), Nlink: 1, UID: cred.UID, GID: cred.GID, Rdev: c.Rdev, Layout: dir.attr.Layout, Area: dir.attr.Area,
			Atime: at, Mtime: at, Ctime: at, Btime: at, Change: 1,
		}
		switch typ {
		case dfs.TypeDir:
			attr.Mode &^= 0o6000
			attr.Nlink = 2
		case dfs.TypeLink:
			if len(c.Target) == 0 || len(c.Target) >= dfs.PathMax {
				return nil
			}
			attr.Mode, attr.Size = dfs.TypeLink|0o777, uint64(len(c.Target))
		case dfs.TypeFile:
			attr.Written = attr.Change
		case dfs.TypeSocket, dfs.TypeFIFO, dfs.TypeBlock, dfs.TypeChar:
		default:
			return nil
		}
		if dir.attr.Mode&0o2000 != 0 {
			attr.GID = dir.attr.GID
			if isDir {
				attr.Mode |= 0o2000
			}
		}
		if ungranted = !fs.grants.spendFile(attr.Account()); ungranted {
			return nil
		}
		ino, there := fs.link.tryIno(s)
		if !there {
			return nil
		}
		attr.Ino = ino
		l.addMade(&attr, string(c.Target))
		l.setName(dir, name, ino)
		dirs := 0
		if isDir {
			dirs = 1
		}
		dir.attr.EntriesChanged(at, 1, dirs)
		expect := attr
		return &change{
			mutation: &metapb.Mutation{Op: &metapb.Mutation_Create{Create: &metapb.Create{
				Parent: c.Parent, Name: c.Name, Ino: uint64(ino), Mode: c.Mode, Rdev: c.Rdev, Target: c.Target, Excl: true, Umask: c.Umask,
			}}},
			inos: []dfs.Ino{parent, ino}, attr: &expect, bytes: len(name) + len(c.Target),
		}
	})
	return attr, ok, ungranted
}

// removeLocal is Unlink and Rmdir in memory. gone says that the inode has no name any more.
func (fs *FS) removeLocal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, isDir bool) (ino dfs.Ino, gone, ok bool) {
	ok = fs.local(receipt.Of(ctx), cred, func(l *leases, at dfs.Time) *change {
		dir := l.folder(parent)
		if dir == nil || !nameable(name) {
			return nil
		}
		ino, _ = dir.find(name)
		if ino == 0 {
			return nil
		}
		n := l.inode(ino)
		if n == nil || n.attr.IsDir() != isDir || n.attr.Nlink == 0 || !after(at, dir, n) {
			return nil
		}
		op := &metapb.Mutation{Op: &metapb.Mutation_Unlink{Unlink: &metapb.Unlink{Parent: uint64(parent), Name: []byte(name)}}}
		dirs := 0
		if isDir {
			if n.attr.Size > 0 {
				return nil
			}
			op.Op = &metapb.Mutation_Rmdir{Rmdir: &metapb.Rmdir{Parent: uint64(parent), Name: []byte(name)}}
			dirs = -1
		}
		l.setName(dir, name, 0)
		dir.attr.EntriesChanged(at, -1, dirs)
		n.attr.DropLink(at)
		gone = n.attr.Nlink == 0
		return &change{mutation: op, inos: []dfs.Ino{parent, ino}, bytes: len(name)}
	})
	return ino, gone, ok
}

// renameLocal is Rename in memory, of anything within one folder, and of anything but a folder
// between two. victim is the inode that the new name led to before, if it has no name any more.
func (fs *FS) renameLocal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, newParent dfs.Ino, newName string, flags uint32) (moved, victim dfs.Ino, ok bool) {
	if flags&^dfs.RenameNoReplace != 0 {
		return 0, 0, false
	}
	ok = fs.local(receipt.Of(ctx), cred, func(l *leases, at dfs.Time) *change {
		from, to := l.folder(parent), l.folder(newParent)
		if from == nil || to == nil || !nameable(name) || !nameable(newName) {
			return nil
		}
		source, _ := from.find(name)
		target, known := to.find(newName)
		if source == 0 || !known || target == source {
			return nil
		}
		n := l.inode(source)
		if n == nil || n.attr.IsDir() && (from != to || target != 0) || !after(at, from, to, n) {
			return nil
		}
		if from != to && n.attr.Area != to.attr.Area {
			return nil // nothing moves to another area
		}
		inos := []dfs.Ino{parent, source}
		if newParent != parent {
			inos = append(inos, newParent)
		}
		entries := 1
		if target != 0 {
			v := l.inode(target)
			if v == nil || v.attr.IsDir() || flags != 0 || !after(at, v) {
				return nil
			}
			entries = 0
			v.attr.DropLink(at)
			if v.attr.Nlink == 0 {
				victim = target
			}
			inos = append(inos, target)
		}
		dirs := 0
		if n.attr.IsDir() {
			dirs = 1
		}
		l.setName(to, newName, source)
		l.setName(from, name, 0)
		from.attr.EntriesChanged(at, -1, -dirs)
		to.attr.EntriesChanged(at, entries, dirs)
		n.attr.Changed(at)
		moved = source
		expect := n.attr
		return &change{
			mutation: &metapb.Mutation{Op: &metapb.Mutation_Rename{Rename: &metapb.Rename{
				Parent: uint64(parent), Name: []byte(name), NewParent: uint64(newParent), NewName: []byte(newName), Flags: flags,
			}}},
			inos: inos, named: source, attr: &expect, bytes: len(name) + len(newName),
		}
	})
	return moved, victim, ok
}

// linkLocal is Link in memory.
func (fs *FS) linkLocal(ctx context.Context, cred dfs.Cred, ino, parent dfs.Ino, name string) (attr dfs.Attr, ok bool) {
	ok = fs.local(receipt.Of(ctx), cred, func(l *leases, at dfs.Time) *change {
		dir, n := l.folder(parent), l.inode(ino)
		if dir == nil || n == nil || fs.link.full.Load() || !nameable(name) || n.attr.IsDir() || n.attr.Nlink == 0 || n.attr.Nlink >= dfs.LinkMax || !after(at, dir, n) {
			return nil
		}
		if there, known := dir.find(name); !known || there != 0 || n.attr.Area != dir.attr.Area {
			return nil
		}
		n.attr.Nlink++
		n.attr.Changed(at)
		l.setName(dir, name, ino)
		dir.attr.EntriesChanged(at, 1, 0)
		attr = n.attr
		expect := attr
		return &change{
			mutation: &metapb.Mutation{Op: &metapb.Mutation_Link{Link: &metapb.Link{Ino: uint64(ino), Parent: uint64(parent), Name: []byte(name)}}},
			inos:     []dfs.Ino{parent, ino}, named: ino, attr: &expect, bytes: len(name),
		}
	})
	return attr, ok
}

// setLocal is SetAttr in memory, of anything but the size. It calls may last, when nothing else is
// in the way.
func (fs *FS) setLocal(cred dfs.Cred, ino dfs.Ino, set *SetAttr, p *metapb.SetAttr, may func() bool) (attr dfs.Attr, ok bool) {
	ok = fs.local(nil, cred, func(l *leases, at dfs.Time) *change {
		n := l.inode(ino)
		if n == nil || n.attr.Nlink == 0 || set.Size != nil || set.Mode != nil && n.attr.Type() == dfs.TypeLink || !after(at, n) {
			return nil
		}
		for _, t := range [...]*dfs.Time{set.Atime, set.Mtime} {
			if t != nil && t.Nsec >= 1e9 {
				return nil
			}
		}
		if !set.times() && !set.owner() && !set.KillSuid {
			return nil
		}
		if set.Mode != nil && n.attr.Flags&dfs.FlagAccessACL != 0 || (set.owner() || set.KillSuid) && n.attr.Flags&dfs.FlagCapability != 0 {
			return nil // an extended attribute changes too
		}
		if fs.movesUse(set, &n.attr) || n.polled && set.owner() {
			return nil
		}
		if !may() {
			return nil
		}
		a := &n.attr
		if set.UID != nil {
			a.UID = *set.UID
		}
		if set.GID != nil {
			a.GID = *set.GID
		}
		if set.KillSuid || set.UID != nil || set.GID != nil {
			a.KillSuid()
		}
		if set.Mode != nil {
			a.Mode = a.Mode&dfs.TypeMask | *set.Mode&0o7777
		}
		switch {
		case set.AtimeNow:
			a.Atime = at
		case set.Atime != nil:
			a.Atime = *set.Atime
		}
		switch {
		case set.MtimeNow:
			a.Mtime = at
		case set.Mtime != nil:
			a.Mtime = *set.Mtime
		}
		n.attr.Changed(at)
		attr = *a
		expect := attr
		return &change{
			mutation: &metapb.Mutation{Op: &metapb.Mutation_SetAttr{SetAttr: p}},
			inos:     []dfs.Ino{ino}, attr: &expect,
		}
	})
	return attr, ok
}
