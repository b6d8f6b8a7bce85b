package local

import (
	"context"
	"sync/atomic"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/quota"
	"dfs/client/internal/session"
	"dfs/internal/protocol/access"
	"dfs/internal/receipt"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Changer makes changes in memory.
type Changer struct {
	Link    *session.Link
	Leases  *lease.Table
	Changes *queue.Queue
	Grants  *quota.Grants
	Advice  *predict.Advisor // under the lock of the leases

	Leaving atomic.Uint64 // the folder out of which the last rename has failed with EXDEV
}

// Make makes one change in memory and queues it. make changes the cached inodes and returns the
// change, or nil if that is impossible here.
func (h *Changer) Make(r *receipt.Receipt, cred dfs.Cred, make func(l *lease.Table, at dfs.Time) *queue.Change) bool {
	l := h.Leases
	if !h.May(cred) || !h.Changes.Open() {
		return false
	}
	s := h.Link.Current.Load()
	return lease.With(l, func() bool {
		if !l.Valid() || h.Link.Current.Load() != s || s.Reader.Load() {
			return false
		}
		at := h.Leases.Stamp(h.Link.LeaderTime())
		c := make(l, at)
		if c == nil {
			return false
		}
		c.Session, c.Receipt = s, r
		c.Mutation.Cred = rpc.CredToProto(cred)
		c.Mutation.Time = rpc.TimeToProto(at)
		c.Bytes += 256
		h.Advice.ChangedHere(c.Mutation, c.Inos, c.Named)
		h.Changes.Add(c)
		l.WakeEvictLocked()
		return true
	})
}

// May reports whether a caller's changes may be made in memory. The leader checks permissions that the
// kernel has not checked, and refuses what a restricted session may not do.
func (h *Changer) May(cred dfs.Cred) bool {
	return cred.Checked && !h.Link.ReadOnly
}

// After reports whether the inodes may change at that time: not before their last change.
func After(at dfs.Time, nodes ...*lease.Entry) bool {
	for _, n := range nodes {
		if n != nil && at.Compare(n.Attr.Ctime) < 0 {
			return false
		}
	}
	return true
}

// Admits reports whether the kernel's check still holds. The client may have waited for the lease since.
func Admits(ctx context.Context, n *lease.Entry, victim *dfs.Attr) bool {
	return access.PremisesOf(ctx).Hold(&n.Attr, victim)
}

// Create is Create in memory. ungranted says that only a grant for the account of attr is missing.
func (h *Changer) Create(ctx context.Context, cred dfs.Cred, c *metapb.Create) (attr dfs.Attr, ok, ungranted bool) {
	s := h.Link.Current.Load()
	parent, name, typ := dfs.Ino(c.Parent), string(c.Name), c.Mode&dfs.TypeMask
	isDir := typ == dfs.TypeDir
	ok = h.Make(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir := l.Folder(parent)
		if dir == nil || h.Link.Full.Load() || !lease.Nameable(name) || !dir.Attr.Layout.Valid() || isDir && dir.Attr.Nlink >= dfs.LinkMax || !After(at, dir) || !Admits(ctx, dir, nil) {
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
		if ungranted = !h.Grants.SpendFile(attr.Account()); ungranted {
			return nil
		}
		ino, there := h.Link.TryIno(s)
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

// Remove is Unlink and Rmdir in memory. gone says that the inode has no name any more.
func (h *Changer) Remove(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, isDir bool) (ino dfs.Ino, gone, ok bool) {
	ok = h.Make(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir := l.Folder(parent)
		if dir == nil || !lease.Nameable(name) {
			return nil
		}
		ino, _ = dir.Find(name)
		if ino == 0 {
			return nil
		}
		n := l.Inode(ino)
		if n == nil || n.Attr.IsDir() != isDir || isDir && l.Folder(ino) == nil || n.Attr.Nlink == 0 || !After(at, dir, n) || !Admits(ctx, dir, &n.Attr) {
			return nil
		}
		op := &metapb.Mutation{Op: &metapb.Mutation_Unlink{Unlink: &metapb.Unlink{Parent: uint64(parent), Name: []byte(name)}}}
		dirs := 0
		if isDir {
			// The last step of mv across a border can close old versions: see SetAttr.closes.
			if n.Attr.Size > 0 || h.Leaving.Load() == uint64(parent) {
				return nil
			}
			op.Op = &metapb.Mutation_Rmdir{Rmdir: &metapb.Rmdir{Parent: uint64(parent), Name: []byte(name)}}
			dirs = -1
		}
		l.SetName(dir, name, 0)
		dir.Attr.EntriesChanged(at, -1, dirs)
		n.Attr.DropLink(at)
		gone = n.Attr.Nlink == 0
		return &queue.Change{Mutation: op, Inos: []dfs.Ino{parent, ino}, Removes: gone, Bytes: len(name)}
	})
	return ino, gone, ok
}

// Rename is Rename in memory, of anything within one folder, and of anything but a folder
// between two. victim is the inode that the new name led to before, if it has no name any more.
func (h *Changer) Rename(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string, newParent dfs.Ino, newName string, flags uint32) (moved, victim dfs.Ino, ok bool) {
	if flags&^dfs.RenameNoReplace != 0 {
		return 0, 0, false
	}
	ok = h.Make(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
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
		if n == nil || n.Attr.IsDir() && (from != to || target != 0) || !After(at, from, to, n) || !Admits(ctx, from, &n.Attr) || !Admits(ctx, to, nil) {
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
			if v == nil || v.Attr.IsDir() || flags != 0 || !After(at, v) || !Admits(ctx, to, &v.Attr) {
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
			Inos: inos, Named: source, Removes: victim != 0, Attr: &expect, Bytes: len(name) + len(newName),
		}
	})
	return moved, victim, ok
}

// HardLink is Link in memory.
func (h *Changer) HardLink(ctx context.Context, cred dfs.Cred, ino, parent dfs.Ino, name string) (attr dfs.Attr, ok bool) {
	ok = h.Make(receipt.Of(ctx), cred, func(l *lease.Table, at dfs.Time) *queue.Change {
		dir, n := l.Folder(parent), l.Inode(ino)
		if dir == nil || n == nil || h.Link.Full.Load() || !lease.Nameable(name) || n.Attr.IsDir() || n.Attr.Nlink == 0 || n.Attr.Nlink >= dfs.LinkMax || !After(at, dir, n) {
			return nil
		}
		if there, known := dir.Find(name); !known || there != 0 || n.Attr.Area != dir.Attr.Area || !Admits(ctx, dir, nil) {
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

// RemoveAbsentACL is RemoveXattr in memory, of an ACL that the inode does not have. As on Linux, that succeeds and changes
// nothing. cp -a does it for each folder.
func (h *Changer) RemoveAbsentACL(ctx context.Context, cred dfs.Cred, ino dfs.Ino, name string) bool {
	l, flag := h.Leases, access.ACLFlag(name)
	if flag == 0 || !h.May(cred) || !l.Valid() {
		return false
	}
	return lease.With(l, func() bool {
		n := l.Inode(ino)
		return n != nil && n.Attr.Flags&flag == 0 && n.Attr.Type() != dfs.TypeLink && Admits(ctx, n, nil)
	})
}
