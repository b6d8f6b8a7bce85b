package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/activity"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// lockChange is one change of the locks that programs have on a file or a name.
type lockChange struct {
	ino    dfs.Ino
	lock   dfs.Lock // dfs.Unlocked: the owner's locks of those bytes go
	closed bool     // all locks go that were set through lock.File
	waits  bool     // the caller waits for the lock if it is refused

	interrupt <-chan struct{} // ends that wait when it is closed; may be nil
}

// of returns the locks after the change.
func (c *lockChange) of(held dfs.Locks) dfs.Locks {
	if c.closed {
		return held.Closed(c.lock.File)
	}
	return held.Set(c.lock)
}

// unlocks reports whether the change only takes locks away.
func (c *lockChange) unlocks() bool { return c.closed || c.lock.Type == dfs.Unlocked }

// releases reports whether the change takes a lock away, or a part of it.
func (c *lockChange) releases(h dfs.Lock) bool {
	if c.closed {
		return h.File == c.lock.File
	}
	return c.unlocks() && h.Kind == c.lock.Kind && h.Owner == c.lock.Owner && h.Start <= c.lock.End && c.lock.Start <= h.End
}

// setLock makes a change, in memory if the client has the lease for that. It fails with EAGAIN when
// another lock is in the way. If ctx or Config.OpTimeout ends first, no lock is set, but locks still go
// as soon as that is possible.
func (t *lockTable) setLock(ctx context.Context, c lockChange) (token uint64, err error) {
	defer t.life.activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := t.life.bound(ctx)
	defer cancel()
	fl := t.enterLocks(c.ino)
	inTurn, err := t.awaitGate(ctx, fl, &c)
	done := err != nil
	if inTurn {
		if done, err = t.setLockHere(fl, &c); done {
			fl.unlock()
		}
	}
	if done {
		t.leaveLocks(c.ino, fl)
		return 0, err
	}
	r := &lockRequest{lockChange: c, table: t, locks: fl, inTurn: inTurn, answered: make(chan struct{})}
	t.life.wg.Go(r.run)
	return r.wait(ctx)
}

// awaitGate waits for the gate of the locks. A change that only takes locks away does not wait: it
// reports false, and waits later, when the call cannot be cancelled.
func (t *lockTable) awaitGate(ctx context.Context, fl *fileLocks, c *lockChange) (inTurn bool, err error) {
	err = t.awaitClosing(ctx, fl, func(h dfs.Lock) bool { return h.Against(c.lock) && h.Owner != c.lock.Owner && !c.unlocks() })
	if err != nil || fl.tryLock() {
		return err == nil, err
	}
	if c.unlocks() {
		return false, nil
	}
	err = fl.lock(ctx)
	return err == nil, err
}

// lockRequest is a change of locks that the leader makes. The caller may stop waiting for it. The
// request goes on then: before the next change, the client must know what the leader has done.
type lockRequest struct {
	lockChange
	table  *lockTable
	locks  *fileLocks
	inTurn bool // it has the gate of locks

	decided  atomic.Bool   // the caller gets the answer, or has cancelled the request
	answered chan struct{} // closed with the answer
	token    uint64
	err      error
}

// wait returns the answer, or cancels the request when ctx ends. If the leader sets the lock after that,
// the client takes it away.
func (r *lockRequest) wait(ctx context.Context) (token uint64, err error) {
	select {
	case <-r.answered:
	case <-ctx.Done():
		if r.decided.CompareAndSwap(false, true) {
			return 0, context.Cause(ctx)
		}
		<-r.answered
	}
	return r.token, r.err
}

// answer gives the caller the answer. It reports false if the caller has cancelled the request.
func (r *lockRequest) answer(token uint64, err error) bool {
	if !r.decided.CompareAndSwap(false, true) {
		return false
	}
	r.token, r.err = token, err
	close(r.answered)
	return true
}

// run makes the change.
func (r *lockRequest) run() {
	t, fl := r.table, r.locks
	defer t.leaveLocks(r.ino, fl)
	if !r.inTurn {
		if err := fl.lock(t.life.ctx); err != nil {
			r.answer(0, err)
			return
		}
	}
	defer fl.unlock()
	if !r.inTurn {
		if done, err := t.setLockHere(fl, &r.lockChange); done {
			r.answer(0, err)
			return
		}
	}
	token, err := t.setLockAtLeader(t.life.ctx, fl, &r.lockChange)
	heard := r.answer(token, err)
	if err != nil && !rpc.IsVerdict(err) { // the leader may have made the change
		if err := t.sendLocks(t.life.ctx, fl, r.ino); err != nil && t.life.ctx.Err() == nil {
			t.life.logger.Warn("cannot send locks to the leader", "inode", uint64(r.ino), "err", err)
		}
	}
	if heard || err != nil || r.unlocks() {
		return
	}
	undo := r.lockChange
	undo.lock.Type = dfs.Unlocked
	if _, err := t.setLockAtLeader(t.life.ctx, fl, &undo); err != nil && t.life.ctx.Err() == nil {
		t.life.logger.Error("cannot release a lock whose caller has stopped waiting", "inode", uint64(r.ino), "err", err)
	}
}

// setLockAtLeader has the leader make a change. The caller holds the gate.
func (t *lockTable) setLockAtLeader(ctx context.Context, fl *fileLocks, s *lockChange) (token uint64, err error) {
	if err := t.sendLocks(ctx, fl, s.ino); err != nil {
		return 0, err
	}
	t.leases.mu.Lock()
	fl.noteReleased(t.life.journal, s)
	t.leases.mu.Unlock()
	var under *session
	var reply *metapb.MutationReply
	err = errUnknown
	for errors.Is(err, errUnknown) { // if the leader has made the change, it ended with the session
		reply, _, err = t.changes.request(ctx, nil, func(_ context.Context, session *session) (*metapb.Mutation, error) {
			under = session
			return &metapb.Mutation{Op: &metapb.Mutation_SetLock{SetLock: &metapb.SetLock{
				Ino: uint64(s.ino), Lock: rpc.LockToProto(s.lock), Closed: s.closed, Waits: s.waits,
			}}}, nil
		})
	}
	l := t.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	defer fl.note(t.life.journal, s.ino)
	switch {
	case err == nil && t.link.current.Load() != under:
		return 0, fmt.Errorf("the session has ended: %w", dfs.EIO)
	case err == nil:
		fl.held = s.of(fl.held)
		l.news.Wake()
		return reply.Token, nil
	case s.unlocks():
		fl.held, fl.unsent = s.of(fl.held), true
	case !rpc.IsVerdict(err) && (len(fl.held) == 0 || !s.ino.IsLockName()): // PutLocks is not for names
		fl.unsent = true // the leader may have set the lock
	}
	return 0, err
}

// lock sets a lock. If the change says so, it waits for the lock.
func (t *lockTable) lock(ctx context.Context, s lockChange) (token uint64, err error) {
	for {
		token, err = t.setLock(ctx, s)
		if !errors.Is(err, dfs.EAGAIN) || !s.waits {
			return token, err
		}
		if err := s.interruptible(ctx, func(ctx context.Context) error { return t.awaitLock(ctx, &s) }); err != nil {
			return 0, err
		}
	}
}

// interruptible calls wait, and ends it with EINTR when the caller is interrupted.
func (c *lockChange) interruptible(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // ends with ctx
		select {
		case <-c.interrupt:
			cancel(dfs.EINTR)
		case <-ctx.Done():
		}
	}()
	err := wait(ctx)
	if err != nil && errors.Is(context.Cause(ctx), dfs.EINTR) {
		return dfs.EINTR
	}
	return err
}

// awaitLock waits until the lock is free.
func (t *lockTable) awaitLock(ctx context.Context, s *lockChange) error {
	l := t.leases
	fl := t.enterLocks(s.ino)
	defer t.leaveLocks(s.ino, fl)
	count := func(n int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		fl.waits += n
	}
	count(1) // the leader must learn of each lock that goes, from here on
	defer count(-1)
	if err := fl.lock(ctx); err != nil {
		return err
	}
	err := t.sendLocks(ctx, fl, s.ino)
	fl.unlock()
	if err != nil {
		return err
	}
	under := t.link.current.Load()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(under.over, cancel)
	defer stop()
	t.link.rest.busy.Add(1)
	defer t.link.rest.leave()
	var reply *metapb.WaitLockReply
	err = t.link.masters.CallStream(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewMetaClient(conn).WaitLock(ctx, &metapb.WaitLockRequest{Session: uint64(under.id), Ino: uint64(s.ino), Lock: rpc.LockToProto(s.lock)})
		return err
	})
	if under.over.Err() != nil {
		return nil // try again under the next session
	}
	if err != nil {
		return err
	}
	return rpc.Errno(reply.Errno)
}
