package client

import (
	"context"
	"os"
	"time"

	"dfs"
	"dfs/client/internal/locks"
	"dfs/client/internal/session"
)

// NameLock is a lock on a name that programs agree on. It ends with the session.
type NameLock struct {
	// Token grows with each grant, over all names. A service that remembers the greatest token can
	// refuse a late program with an older one.
	Token uint64

	fs   *FS
	lock locks.Change
	lost chan struct{}
	done chan struct{}
}

// LockName locks a name for all clients of the cluster. It fails with EAGAIN if another owner has
// the lock and wait is false.
func (fs *FS) LockName(ctx context.Context, name string, typ dfs.LockType, wait bool) (*NameLock, error) {
	lock := dfs.Lock{Kind: dfs.LockName, Type: typ, Owner: fs.locks.IDs.Add(1), End: dfs.LockEnd, PID: uint32(os.Getpid()), Name: name}
	if !lock.Valid() || typ == dfs.Unlocked {
		return nil, dfs.EINVAL
	}
	under := fs.link.Current.Load()
	s := locks.Change{Ino: dfs.LockNameIno(name), Lock: lock, Waits: wait}
	token, err := fs.locks.Lock(ctx, s)
	if err != nil {
		return nil, err
	}
	n := &NameLock{Token: token, fs: fs, lock: s, lost: make(chan struct{}), done: make(chan struct{})}
	fs.life.Tasks.Go(func() { n.watch(under) })
	return n, nil
}

// watch finds out when another client may have the lock: the session has ended, or it has had no
// reply for its time to live.
func (n *NameLock) watch(under *session.Session) {
	ticker := time.NewTicker(lostPoll)
	defer ticker.Stop()
	n.fs.link.Rest.Busy.Add(1) // a resting client would hear late that an admin has ended its session
	defer n.fs.link.Rest.Leave()
	for {
		select {
		case <-n.done:
			return
		case <-n.fs.ctx.Done():
			return
		case <-under.Over.Done():
			close(n.lost)
			return
		case <-ticker.C:
			if n.fs.cfg.Clock() > n.fs.link.BeatAt.Load()+int64(under.TTL) {
				close(n.lost)
				return
			}
		}
	}
}

// Lost is closed when another client may have the lock.
func (n *NameLock) Lost() <-chan struct{} { return n.lost }

// Unlock releases the lock.
func (n *NameLock) Unlock(ctx context.Context) error {
	close(n.done)
	s := n.lock
	s.Lock.Type, s.Waits = dfs.Unlocked, false
	_, err := n.fs.locks.SetLock(ctx, s)
	return err
}

// lostPoll is how often the client checks whether a lock on a name is lost.
const lostPoll = 500 * time.Millisecond
