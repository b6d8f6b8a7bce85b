package client

import (
	"context"
	"sync/atomic"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/quota"
	"dfs/client/internal/session"
	"dfs/internal/polling"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// changer makes changes in memory.
type changer struct {
	link    *session.Link
	leases  *lease.Table
	changes *queue.Queue
	grants  *quota.Grants
	advice  *predict.Advisor // under the lock of the leases
	polling *polling.Detector

	leaving atomic.Uint64 // the folder out of which the last rename has failed with EXDEV
}

// local makes one change in memory and queues it. make changes the cached inodes and returns the
// change, or nil if that is impossible here.
func (h *changer) local(r *receipt.Receipt, cred dfs.Cred, make func(l *lease.Table, at dfs.Time) *queue.Change) bool {
	l := h.leases
	if !h.mayChangeHere(cred) || !l.Valid() || !h.changes.Open() {
		return false
	}
	s := h.link.Current.Load()
	l.Mu.Lock()
	defer l.Mu.Unlock()
	if !l.Valid() || h.link.Current.Load() != s || s.Reader.Load() {
		return false
	}
	at := h.leases.Stamp(h.link.LeaderTime())
	c := make(l, at)
	if c == nil {
		return false
	}
	c.Session, c.Receipt = s, r
	c.Mutation.Cred = rpc.CredToProto(cred)
	c.Mutation.Time = rpc.TimeToProto(at)
	c.Bytes += 256
	h.advice.ChangedHere(c.Mutation, c.Inos, c.Named)
	h.polling.End(predict.FolderOf(c.Mutation))
	h.changes.Add(c)
	l.WakeEvictLocked()
	return true
}

// mayChangeHere reports whether a caller's changes may be made in memory. The leader checks permissions that the
// kernel has not checked, and refuses what a restricted session may not do.
func (h *changer) mayChangeHere(cred dfs.Cred) bool {
	return cred.Checked && !h.link.ReadOnly
}

// time returns the leader's clock, as far as the client knows it.
func (fs *FS) time() dfs.Time {
	fs.leases.Mu.Lock()
	defer fs.leases.Mu.Unlock()
	return fs.leases.Stamp(fs.link.LeaderTime())
}

// after reports whether the inodes may change at that time: not before their last change.
func after(at dfs.Time, nodes ...*lease.Entry) bool {
	for _, n := range nodes {
		if n != nil && at.Compare(n.Attr.Ctime) < 0 {
			return false
		}
	}
	return true
}

// makeLocal is Create in memory. ungranted says that only a grant for the account of attr is missing.
func (h *changer) makeLocal(ctx context.Context, cred dfs.Cred, c *metapb.Create) (attr dfs.Attr, ok, ungranted bool) {
	s := h.link.Current.Load()
	parent, name, typ := dfs.Ino(c.Parent), string(c.Name), c.Mode&dfs.TypeMask
	isDir := typ == dfs.TypeDir
	ok = h.local(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir := l.Folder(parent)
		if dir == nil || h.link.Full.Load() || !lease.Nameable(name) || !dir.Attr.Layout.Valid() || isDir && dir.Attr.Nlink >= dfs.LinkMax || !after(at, dir) {
			return nil
		}
		if ino, known := dir.Find(name); !known || ino != 0 {
			return nil
		}
		if dir.Attr.Flags&dfs.FlagDefaultACL != 0 && typ != dfs.TypeLink {
			return nil // the ACL is not cached
		}
		attr = dfs.Attr{
			Mode: typ | c.Mode&0o7777&^(c.Umask&0o777), Nlink: 1, UID: cred.UID, GID: cred.GID, Rdev: c.Rdev, Layout: dir.Attr.Layout, Area: dir.Attr.Area,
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
		if dir.Attr.Mode&0o2000 != 0 {
			attr.GID = dir.Attr.GID
			if isDir {
				attr.Mode |= 0o2000
			}
		}
		if ungranted = !h.grants.SpendFile(attr.Account()); ungranted {
			return nil
		}
		ino, there := h.link.TryIno(s)
		if !there {
			return nil
		}
		attr.Ino = ino
		l.AddMade(&attr, string(c.Target))
		l.SetName(dir, name, ino)
		dirs := 0
		if isDir {
			dirs = 1
		}
		dir.Attr.EntriesChanged(at, 1, dirs)
		expect := attr
		return &queue.Change{
			Mutation: &metapb.Mutation{Op: &metapb.Mutation_Create{Create: &metapb.Create{
				Parent: c.Parent, Name: c.Name, Ino: uint64(ino), Mode: c.Mode, Rdev: c.Rdev, Target: c.Target, Excl: true, Umask: c.Umask,
			}}},
			Inos: []dfs.Ino{parent, ino}, Attr: &expect, Bytes: len(name) + len(c.Target),
		}
	})
	return attr, ok, ungranted
}

// removeLocal is Unlink and Rmdir in memory. gone says that the inode has no name any more.
func (h *changer) removeLocal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, isDir bool) (ino dfs.Ino, gone, ok bool) {
	ok = h.local(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir := l.Folder(parent)
		if dir == nil || !lease.Nameable(name) {
			return nil
		}
		ino, _ = dir.Find(name)
		if ino == 0 {
			return nil
		}
		n := l.Inode(ino)
		if n == nil || n.Attr.IsDir() != isDir || n.Attr.Nlink == 0 || !after(at, dir, n) {
			return nil
		}
		op := &metapb.Mutation{Op: &metapb.Mutation_Unlink{Unlink: &metapb.Unlink{Parent: uint64(parent), Name: []byte(name)}}}
		dirs := 0
		if isDir {
			// The last step of mv across a border can close old versions: see SetAttr.closes.
			if n.Attr.Size > 0 || h.leaving.Load() == uint64(parent) {
				return nil
			}
			op.Op = &metapb.Mutation_Rmdir{Rmdir: &metapb.Rmdir{Parent: uint64(parent), Name: []byte(name)}}
			dirs = -1
		}
		l.SetName(dir, name, 0)
		dir.Attr.EntriesChanged(at, -1, dirs)
		n.Attr.DropLink(at)
		gone = n.Attr.Nlink == 0
		return &queue.Change{Mutation: op, Inos: []dfs.Ino{parent, ino}, Bytes: len(name)}
	})
	return ino, gone, ok
}

// renameLocal is Rename in memory, of anything within one folder, and of anything but a folder
// between two. victim is the inode that the new name led to before, if it has no name any more.
func (h *changer) renameLocal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, newParent dfs.Ino, newName string, flags uint32) (moved, victim dfs.Ino, ok bool) {
	if flags&^dfs.RenameNoReplace != 0 {
		return 0, 0, false
	}
	ok = h.local(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		from, to := l.Folder(parent), l.Folder(newParent)
		if from == nil || to == nil || !lease.Nameable(name) || !lease.Nameable(newName) {
			return nil
		}
		source, _ := from.Find(name)
		target, known := to.Find(newName)
		if source == 0 || !known || target == source {
			return nil
		}
		n := l.Inode(source)
		if n == nil || n.Attr.IsDir() && (from != to || target != 0) || !after(at, from, to, n) {
			return nil
		}
		if from != to && n.Attr.Area != to.Attr.Area {
			return nil // nothing moves to another area
		}
		inos := []dfs.Ino{parent, source}
		if newParent != parent {
			inos = append(inos, newParent)
		}
		entries := 1
		if target != 0 {
			v := l.Inode(target)
			if v == nil || v.Attr.IsDir() || flags != 0 || !after(at, v) {
				return nil
			}
			entries = 0
			v.Attr.DropLink(at)
			if v.Attr.Nlink == 0 {
				victim = target
			}
			inos = append(inos, target)
		}
		dirs := 0
		if n.Attr.IsDir() {
			dirs = 1
		}
		l.SetName(to, newName, source)
		l.SetName(from, name, 0)
		from.Attr.EntriesChanged(at, -1, -dirs)
		to.Attr.EntriesChanged(at, entries, dirs)
		n.Attr.Changed(at)
		moved = source
		expect := n.Attr
		return &queue.Change{
			Mutation: &metapb.Mutation{Op: &metapb.Mutation_Rename{Rename: &metapb.Rename{
				Parent: uint64(parent), Name: []byte(name), NewParent: uint64(newParent), NewName: []byte(newName), Flags: flags,
			}}},
			Inos: inos, Named: source, Attr: &expect, Bytes: len(name) + len(newName),
		}
	})
	return moved, victim, ok
}

// linkLocal is Link in memory.
func (h *changer) linkLocal(ctx context.Context, cred dfs.Cred, ino, parent dfs.Ino, name string) (attr dfs.Attr, ok bool) {
	ok = h.local(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir, n := l.Folder(parent), l.Inode(ino)
		if dir == nil || n == nil || h.link.Full.Load() || !lease.Nameable(name) || n.Attr.IsDir() || n.Attr.Nlink == 0 || n.Attr.Nlink >= dfs.LinkMax || !after(at, dir, n) {
			return nil
		}
		if there, known := dir.Find(name); !known || there != 0 || n.Attr.Area != dir.Attr.Area {
			return nil
		}
		n.Attr.Nlink++
		n.Attr.Changed(at)
		l.SetName(dir, name, ino)
		dir.Attr.EntriesChanged(at, 1, 0)
		attr = n.Attr
		expect := attr
		return &queue.Change{
			Mutation: &metapb.Mutation{Op: &metapb.Mutation_Link{Link: &metapb.Link{Ino: uint64(ino), Parent: uint64(parent), Name: []byte(name)}}},
			Inos:     []dfs.Ino{parent, ino}, Named: ino, Attr: &expect, Bytes: len(name),
		}
	})
	return attr, ok
}

// setLocal is SetAttr in memory, of anything but the size. It calls may last, when nothing else is
// in the way.
func (fs *FS) setLocal(cred dfs.Cred, ino dfs.Ino, set *SetAttr, p *metapb.SetAttr, may func() bool) (attr dfs.Attr, ok bool) {
	ok = fs.here.local(nil, cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		n := l.Inode(ino)
		if n == nil || n.Attr.Nlink == 0 || set.Size != nil || set.Mode != nil && n.Attr.Type() == dfs.TypeLink || !after(at, n) {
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
		if set.Mode != nil && n.Attr.Flags&dfs.FlagAccessACL != 0 || (set.owner() || set.KillSuid) && n.Attr.Flags&dfs.FlagCapability != 0 {
			return nil // an extended attribute changes too
		}
		if fs.movesUse(set, &n.Attr) || n.Polled && set.owner() || fs.Rules()&dfs.RuleSnapshots != 0 && set.closes(&n.Attr) {
			return nil
		}
		if !may() {
			return nil
		}
		a := &n.Attr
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
		n.Attr.Changed(at)
		attr = *a
		expect := attr
		return &queue.Change{
			Mutation: &metapb.Mutation{Op: &metapb.Mutation_SetAttr{SetAttr: p}},
			Inos:     []dfs.Ino{ino}, Attr: &expect,
		}
	})
	return attr, ok
}

// closes reports whether the change can keep somebody out of a folder. That also closes the folder in all snapshots, whose
// readers recall no lease, so the leader must know it at once. tar and cp -a only widen the folders that they make.
func (set *SetAttr) closes(a *dfs.Attr) bool {
	groupMatters := (a.Mode>>3^a.Mode)&0o5 != 0 || a.Flags&dfs.FlagAccessACL != 0
	return a.IsDir() && (set.Mode != nil && a.Mode&^*set.Mode&0o555 != 0 ||
		set.UID != nil && *set.UID != a.UID && a.UID != 0 ||
		set.GID != nil && *set.GID != a.GID && groupMatters)
}
