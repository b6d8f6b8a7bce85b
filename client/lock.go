package client

import (
	"context"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// closing notes, before close(2) returns, that locks of the open file may end: the client does not
// know yet whether there are other descriptors. Programs that ask for these locks wait for that.
func (t *lockTable) closing(ctx context.Context, ino dfs.Ino, file uint64) {
	l := t.leases
	l.mu.Lock()
	fl := t.files[ino]
	if fl == nil || !slices.ContainsFunc(fl.held, func(h dfs.Lock) bool { return h.File == file }) {
		l.mu.Unlock()
		return
	}
	if fl.closing == nil {
		fl.closing = map[uint64]time.Time{}
	}
	fl.closing[file] = time.Now().Add(dfs.LockClosing)
	n := l.entry(ino)
	here := n != nil && n.lockable() && fl.waits == 0 && l.valid()
	l.mu.Unlock()
	if here {
		return // another session needs the lease first, and the recall waits for the close
	}
	_, err := ask(ctx, t.link, metapb.MetaClient.ClosingLock, func(session uint64) *metapb.ClosingLockRequest {
		return &metapb.ClosingLockRequest{Session: session, Ino: uint64(ino), File: file}
	})
	if err != nil {
		t.life.logger.Debug("cannot tell the leader that a locked file is being closed", "inode", uint64(ino), "err", err)
	}
}

// SetLock is flock(2) and fcntl(2) with F_SETLK or, with wait, F_SETLKW. It sets a lock of
// lock.Owner, or removes the locks of that owner in those bytes (dfs.Unlocked).
//
// It fails with EAGAIN if another owner's lock is in the way and wait is false, with EDEADLK if the
// owners wait for each other, and with ENOLCK if the file has too many locks.
func (f *File) SetLock(ctx context.Context, lock dfs.Lock, wait bool) error {
	return f.setLock(ctx, lock, wait, nil)
}

// WaitLock is SetLock with wait, for a program that may get signals. When interrupt is closed, it ends a wait for
// another owner with EINTR. It does not end a request to the leader, so the program gets a free lock all the same.
func (f *File) WaitLock(ctx context.Context, lock dfs.Lock, interrupt <-chan struct{}) error {
	return f.setLock(ctx, lock, true, interrupt)
}

func (f *File) setLock(ctx context.Context, lock dfs.Lock, wait bool, interrupt <-chan struct{}) error {
	lock.File, lock.Token, lock.Name = f.id, 0, ""
	if !lock.Valid() {
		return dfs.EINVAL
	}
	if f.in.ino.IsHidden() {
		return nil // no program changes the file, and databases lock what they read
	}
	fs := f.in.fs
	s := lockChange{ino: f.in.ino, lock: lock, waits: wait && lock.Type != dfs.Unlocked, interrupt: interrupt}
	if s.unlocks() {
		f.fence(false)
		f.in.forgetLostLocks(&s)
	} else if err := f.checkLocks(); err != nil {
		return err
	}
	if lock.Kind == dfs.LockFile && lock.Type != dfs.Unlocked && fs.locks.convertsLock(f.in.ino, lock) {
		// As in Linux, the lock of the other type goes first, so that two programs that upgrade do
		// not wait for each other.
		away := s
		away.lock.Type, away.waits = dfs.Unlocked, false
		if _, err := fs.locks.setLock(ctx, away); err != nil {
			return err
		}
	}
	_, err := fs.locks.lock(ctx, s)
	return err
}

// GetLock is fcntl(2) with F_GETLK: it finds a lock that is in the way.
func (f *File) GetLock(ctx context.Context, lock dfs.Lock) (found dfs.Lock, is bool, err error) {
	lock.File, lock.Token, lock.Name = f.id, 0, ""
	if !lock.Valid() || lock.Type == dfs.Unlocked {
		return dfs.Lock{}, false, dfs.EINVAL
	}
	fs, ino := f.in.fs, f.in.ino
	if ino.IsHidden() {
		return dfs.Lock{}, false, nil
	}
	return fs.locks.conflict(ctx, ino, lock)
}

// conflict finds a lock that is in the way.
func (t *lockTable) conflict(ctx context.Context, ino dfs.Ino, lock dfs.Lock) (found dfs.Lock, is bool, err error) {
	l := t.leases
	fl := t.enterLocks(ino)
	defer t.leaveLocks(ino, fl)
	l.mu.Lock()
	n := l.useLocked(ino)
	if n != nil && n.lockable() && l.valid() {
		found, is = fl.held.Conflict(lock)
		l.mu.Unlock()
		return found, is, nil
	}
	l.mu.Unlock()
	ctx, cancel := t.life.bound(ctx)
	defer cancel()
	if err := fl.lock(ctx); err != nil {
		return dfs.Lock{}, false, err
	}
	err = t.sendLocks(ctx, fl, ino)
	fl.unlock()
	if err != nil {
		return dfs.Lock{}, false, err
	}
	reply, err := ask(ctx, t.link, metapb.MetaClient.GetLock, func(session uint64) *metapb.GetLockRequest {
		return &metapb.GetLockRequest{Session: session, Ino: uint64(ino), Lock: rpc.LockToProto(lock)}
	})
	if err != nil || reply.Lock == nil {
		return dfs.Lock{}, false, err
	}
	return rpc.LockFromProto(reply.Lock), true, nil
}

// CloseLocks is close(2) of one descriptor, as far as locks are concerned. It removes all
// byte-range locks that an owner has on the file: POSIX ends those of a process when it closes any
// descriptor of the file.
func (f *File) CloseLocks(ctx context.Context, owner uint64) error {
	fs := f.in.fs
	away := lockChange{ino: f.in.ino, lock: dfs.Lock{Kind: dfs.LockBytes, Owner: owner, End: dfs.LockEnd}}
	f.in.forgetLostLocks(&away)
	if !fs.locks.anyLocks(f.in.ino, func(dfs.Lock) bool { return true }) {
		return nil
	}
	if !fs.Silent() {
		// A signal that kills a program also interrupts the close(2) of its files. Another program
		// that sees it gone may ask for its locks at once.
		late, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(closeGrace, cancel) })()
		ctx = late
	}
	var err error
	if fs.locks.anyLocks(f.in.ino, func(l dfs.Lock) bool { return l.Kind == dfs.LockBytes && l.Owner == owner }) {
		_, err = fs.locks.setLock(ctx, away)
	}
	fs.locks.closing(ctx, f.in.ino, f.id)
	return err
}

// MayBeLocked reports whether programs of this client have locks of the file. It also does so for
// an empty file: such files often exist for locks only.
func (f *File) MayBeLocked() bool {
	f.in.mu.Lock()
	empty := f.in.size() == 0
	f.in.mu.Unlock()
	return empty || f.in.fs.locks.anyLocks(f.in.ino, func(dfs.Lock) bool { return true })
}

// HoldsLocks reports whether locks exist that were set through this File. Those that it has lost with an earlier process count.
func (f *File) HoldsLocks() bool {
	if f.fenced.Load() {
		return true
	}
	return f.in.fs.locks.heldThrough(f.in.ino, f.id)
}

// heldThrough reports whether locks exist that were set through an open file.
func (t *lockTable) heldThrough(ino dfs.Ino, file uint64) bool {
	l := t.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	fl := t.files[ino]
	return fl != nil && slices.ContainsFunc(fl.held, func(h dfs.Lock) bool { return h.File == file })
}

// unlockFile removes the locks that were set through an open file, at its end.
func (f *File) unlockFile() {
	fs := f.in.fs
	away := lockChange{ino: f.in.ino, lock: dfs.Lock{File: f.id}, closed: true}
	f.in.forgetLostLocks(&away)
	fs.locks.closeFile(away)
}

// closeFile makes a change that removes the locks of a closed file.
func (t *lockTable) closeFile(away lockChange) {
	if !t.anyLocks(away.ino, func(l dfs.Lock) bool { return l.File == away.lock.File }) {
		return
	}
	_, err := t.setLock(t.life.ctx, away)
	t.leases.mu.Lock()
	if fl := t.files[away.ino]; fl != nil {
		delete(fl.closing, away.lock.File)
	}
	t.leases.mu.Unlock()
	if err != nil && t.life.ctx.Err() == nil {
		t.life.logger.Warn("cannot release the locks of a closed file yet", "inode", uint64(away.ino), "err", err)
	}
}

// closeGrace is how much longer an interrupted close waits for the leader's reply.
const closeGrace = 250 * time.Millisecond
