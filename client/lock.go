package client

import (
	"context"
	"time"

	"dfs"
	"dfs/client/internal/locks"
)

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
	s := locks.Change{Ino: f.in.ino, Lock: lock, Waits: wait && lock.Type != dfs.Unlocked, Interrupt: interrupt}
	if s.Unlocks() {
		f.in.forgetLostLocks(&s)
	} else if err := f.checkOwnLocks(); err != nil {
		return err
	}
	if lock.Kind == dfs.LockFile && lock.Type != dfs.Unlocked && fs.locks.ConvertsLock(f.in.ino, lock) {
		// As in Linux, the lock of the other type goes first, so that two programs that upgrade do
		// not wait for each other.
		away := s
		away.Lock.Type, away.Waits = dfs.Unlocked, false
		if _, err := fs.locks.SetLock(ctx, away); err != nil {
			return err
		}
	}
	_, err := fs.locks.Lock(ctx, s)
	if err == nil && !s.Unlocks() {
		f.in.mu.Lock()
		defer f.in.mu.Unlock()
		f.lockLosses, f.in.lostLocks.Used = f.in.lostLocks.Losses, true
	}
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
	return fs.locks.Conflict(ctx, ino, lock)
}

// CloseLocks is close(2) of one descriptor, as far as locks are concerned. It removes all
// byte-range locks that an owner has on the file: POSIX ends those of a process when it closes any
// descriptor of the file.
func (f *File) CloseLocks(ctx context.Context, owner uint64) error {
	fs := f.in.fs
	away := locks.Change{Ino: f.in.ino, Lock: dfs.Lock{Kind: dfs.LockBytes, Owner: owner, End: dfs.LockEnd}}
	f.in.forgetLostLocks(&away)
	if !fs.locks.AnyLocks(f.in.ino, func(dfs.Lock) bool { return true }) {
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
	if fs.locks.AnyLocks(f.in.ino, func(l dfs.Lock) bool { return l.Kind == dfs.LockBytes && l.Owner == owner }) {
		_, err = fs.locks.SetLock(ctx, away)
	}
	fs.locks.Closing(ctx, f.in.ino, f.id)
	return err
}

// MayBeLocked reports whether programs of this client have locks of the file. It also does so for
// an empty file: such files often exist for locks only.
func (f *File) MayBeLocked() bool {
	f.in.mu.Lock()
	empty := f.in.size() == 0
	f.in.mu.Unlock()
	return empty || f.in.fs.locks.AnyLocks(f.in.ino, func(dfs.Lock) bool { return true })
}

// HoldsLocks reports whether locks exist that were set through this File. Lost ones count until the program unlocks them.
func (f *File) HoldsLocks() bool {
	return f.in.fs.locks.HeldThrough(f.in.ino, f.id) || f.checkOwnLocks() != nil
}

// unlockFile removes the locks that were set through an open file, at its end.
func (f *File) unlockFile() {
	fs := f.in.fs
	away := locks.Change{Ino: f.in.ino, Lock: dfs.Lock{File: f.id}, Closed: true}
	f.in.forgetLostLocks(&away)
	fs.locks.CloseFile(away)
}

// closeGrace is how much longer an interrupted close waits for the leader's reply.
const closeGrace = 250 * time.Millisecond
