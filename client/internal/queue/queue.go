package queue

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/lifecycle"
	"dfs/client/internal/session"
	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/mount/yield"
	"dfs/internal/protocol/allowance"
	"dfs/internal/protocol/throttle"
	"dfs/internal/receipt"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of the change queue.
const (
	queueDelay = 100 * time.Millisecond // changes gather for so long if no caller waits for them
	queueLazy  = 20 * time.Millisecond  // the same behind a lazy commit: the next fsync would wait for a request with that alone
	BatchMax   = 512                    // in one request; so many are sent at once
	LocksMax   = 128                    // files whose locks go in one request
	queueMax   = 4096                   // with more queued changes, the leader makes each change itself
	queueBytes = 1 << 20                // of one request, about
	lossPause  = time.Second            // no changes in memory for so long after some were lost
)

// errLost says that the session ended before the leader had changes made under its leases.
var errLost = fmt.Errorf("the session ended before the masters had these changes, which are lost: %w", dfs.EIO)

// Queue has the changes that were made in memory under exclusive leases. The client sends
// them to the leader in order: soon, or when a caller waits for them, and before it returns a
// lease. Callers are for instance an fsync, a recall, or a change that the leader has to make.
//
// lease.Table.mu is locked before changeQueue.mu.
type Queue struct {
	life        *lifecycle.Life
	link        *session.Link
	leases      *lease.Table
	on          Events
	CommitWaits atomic.Uint64 // counts waits until the leader has the queued changes
	Mismatches  atomic.Uint64 // counts changes that the leader has not made as expected
	due         wait.Kick     // wakes run

	mu       sync.Mutex
	queue    []*Change
	taken    []*Change // from queue, since the last reply
	since    time.Time // of the oldest in queue
	added    uint64
	done     uint64    // so many changes are answered or lost
	urgent   uint64    // a caller waits for so many
	lazy     uint64    // sequence of the last lazy commit
	removal  uint64    // sequence of the last change that Removes
	progress wait.News // done grows
	lost     error     // lost changes that no call has reported
	lastName uint64    // sequence of the last change that is no commit; 0: it is answered
	losses   uint64    // counts losses
	refuse   time.Time // no changes in memory before,
	refused  bool      // and before one was refused
}

// Change is one change that was made in memory.
type Change struct {
	Session  *session.Session
	Mutation *metapb.Mutation
	Inos     []dfs.Ino      // that the change concerns
	cached   []*lease.Entry // the same inodes: each counts the change
	Named    dfs.Ino        // the one that a rename or link gives a name; 0: none
	Removes  bool           // it takes the last name of an inode
	commit   bool           // the client does not know its result before the reply
	Urgent   bool           // it is sent at once
	lazy     bool           // it is sent after queueLazy
	Made     bool           // the leader has made the change, and returned the expected inode; lease.Table.mu guards it
	Attr     *dfs.Attr      // what the client expects the inode to be afterwards; nil: not checked
	Bytes    int
	seq      uint64
	entry    *journal.Entry                   // nil: the journal does not have it
	Receipt  *receipt.Receipt                 // of the kernel's request, until the change is queued; may be nil
	Answered func(*metapb.MutateReply, error) // gets the reply, or why there is none; nil: no caller waits
}

// Events is what a queue tells and asks its client.
type Events struct {
	Pending   func(bool)                       // see client.Config.OnPending; may be nil
	Orphans   func(inos []uint64)              // have lost their last name
	Differ    func([]dfs.Ino)                  // are not what programs were shown
	Lost      func([]dfs.Ino, error)           // have lost a change that a program was told is made
	Unknown   func([]dfs.Ino)                  // may have changed without a reply
	Closed    func([]dfs.Ino) []dfs.Ino        // returns those that are not open
	AlsoWants func(*metapb.Mutation) []dfs.Ino // asks in a change for the leases on further inodes, and returns them
	HasNames  func(folder dfs.Ino) bool        // in the kernel
	Yield     func(yield.Call, dfs.Ino) bool   // ends a call that is in the way of a folder's recall, if it can
}

// New returns an empty queue, which sends nothing until run.
func New(lf *lifecycle.Life, k *session.Link, l *lease.Table, on Events) *Queue {
	return &Queue{life: lf, link: k, leases: l, on: on, due: wait.NewKick()}
}

// InheritLoss notes that an earlier process has lost changes.
func (q *Queue) InheritLoss() {
	q.noteLoss(0)
	q.finish(0, errLost)
}

// InheritNone notes that the leader has the changes of an earlier process.
func (q *Queue) InheritNone() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reportIdle()
}

// Open reports whether changes can be made in memory now.
func (q *Queue) Open() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) < queueMax && !q.refusing()
}

// Crowded reports whether the queue is full, or will be within one batch.
func (q *Queue) Crowded() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.added-q.done >= queueMax
}

// AwaitRoom waits while the queue is crowded.
func (q *Queue) AwaitRoom(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.added-q.done >= queueMax {
		if err := q.progress.Wait(ctx, &q.mu); err != nil {
			return err
		}
	}
	return nil
}

// Add queues a change. The caller holds lease.Table.mu, so that the order is that of the changes in
// memory.
//
// +checklocks:q.leases.mu
func (q *Queue) Add(c *Change) {
	c.cached = q.leases.CountQueued(c.Inos, c.commit)
	if throttle.MayWait(c.Mutation) { // as in session.Link.Mutate
		q.life.Rates.Own().Charge(allowance.Operations, 1)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == 0 {
		q.since = time.Now()
	}
	c.note(q.life.Journal.Load())
	q.queue = append(q.queue, c)
	if q.added++; c.Removes {
		q.removal = q.added
	}
	if !c.commit {
		if q.lastName == 0 && q.on.Pending != nil {
			q.on.Pending(true)
		}
		q.lastName = q.added
	}
	switch {
	case c.lazy:
		q.lazy = q.added
	case c.Urgent:
		q.urgent = q.added
	}
	if len(q.queue) == 1 || c.lazy || c.Urgent || len(q.queue) == BatchMax {
		q.due.Wake()
	}
}

// Flush waits until all changes that are queued now are answered or lost.
func (q *Queue) Flush(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.flushLocked(ctx, q.added)
}

// Await is Flush for a caller that is in no hurry: the changes go when they would have gone anyway.
func (q *Queue) Await(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for target := q.added; q.done < target; {
		if err := q.progress.Wait(ctx, &q.mu); err != nil {
			return err
		}
	}
	return nil
}

// FlushRemovals is Flush up to the last change that takes the last name of an inode.
func (q *Queue) FlushRemovals(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.flushLocked(ctx, q.removal)
}

// +checklocks:q.mu
func (q *Queue) flushLocked(ctx context.Context, target uint64) error {
	if q.done >= target {
		return nil
	}
	defer q.life.Activity.Wait(ctx, activity.Leader).End()
	q.CommitWaits.Add(1)
	q.urgent = max(q.urgent, target)
	q.due.Wake()
	for q.done < target {
		if err := q.progress.Wait(ctx, &q.mu); err != nil {
			return err
		}
	}
	return nil
}

// Hurry sends lazy commits at once, because a caller is about to wait for a commit.
func (q *Queue) Hurry() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lazy > max(q.done, q.urgent) {
		q.urgent = q.lazy
		q.due.Wake()
	}
}

// Empty reports whether no change is queued or waits for its reply.
func (q *Queue) Empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.done >= q.added
}

// FlushInTime is flush within Config.OpTimeout.
func (q *Queue) FlushInTime(ctx context.Context) error {
	if q.Empty() {
		return nil
	}
	ctx, cancel := q.life.Bound(ctx)
	defer cancel()
	return q.Flush(ctx)
}

// Sync is FlushInTime. lost is the result of ReportLost, or says that changes were lost during the call.
func (q *Queue) Sync(ctx context.Context) (lost, err error) {
	before := q.lossCount()
	if err := q.FlushInTime(ctx); err != nil {
		return nil, err
	}
	if lost = q.ReportLost(); lost == nil && q.lossCount() != before {
		lost = errLost
	}
	return lost, nil
}

// Unanswered returns the inodes whose changes of names and attributes go down with an ended session.
func (q *Queue) Unanswered(ended *session.Session) map[dfs.Ino]bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	inos := map[dfs.Ino]bool{}
	for _, c := range slices.Concat(q.taken, q.queue) {
		if c.Session == ended && c.Answered == nil {
			for _, ino := range c.Inos {
				inos[ino] = true
			}
		}
	}
	return inos
}

// ReportLost returns an error once after changes were lost.
func (q *Queue) ReportLost() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	err := q.lost
	q.lost = nil
	if err != nil {
		q.life.Journal.Load().Set(journal.Lost, 0)
		q.reportIdle()
	}
	return err
}

// noteLoss notes that changes were lost. The next change is refused, and so are further ones for a while.
func (q *Queue) noteLoss(refuse time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.losses++
	q.refused = false
	q.refuse = time.Now().Add(refuse)
}

// refuses returns an error for a change that follows lost ones. The program does not know of the
// loss: it might remove the old version of a file whose new version is gone. losses is lossCount
// from before the change began, or AnyLosses.
func (q *Queue) refuses(losses uint64) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if losses == AnyLosses || q.losses == losses && !q.refusing() {
		return nil
	}
	q.refused = true
	return errLost
}

// +checklocks:q.mu
func (q *Queue) refusing() bool {
	return q.losses > 0 && (!q.refused || time.Now().Before(q.refuse))
}

// AnyLosses is for changes that losses do not matter to.
const AnyLosses = math.MaxUint64

func (q *Queue) lossCount() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.losses
}

// reportIdle calls OnPending if nothing would be lost silently when this process dies.
//
// +checklocks:q.mu
func (q *Queue) reportIdle() {
	if q.lastName == 0 && q.lost == nil && q.on.Pending != nil {
		q.on.Pending(false)
	}
}

// take waits until changes are due, and takes a batch of them.
func (q *Queue) take() []*Change {
	for {
		q.mu.Lock()
		n := len(q.queue)
		due := n > 0 && (q.done < q.urgent || n >= BatchMax)
		wait := queueDelay - time.Since(q.since)
		if q.done < q.lazy {
			wait -= queueDelay - queueLazy
		}
		if due || n > 0 && wait <= 0 {
			k, bytes := 0, 0
			for k < n && k < BatchMax && bytes < queueBytes && q.queue[k].Session == q.queue[0].Session {
				bytes += q.queue[k].Bytes
				k++
			}
			batch := q.queue[:k:k]
			q.taken, q.queue = append(q.taken, batch...), q.queue[k:]
			if len(q.queue) == 0 {
				q.queue = nil
			}
			q.mu.Unlock()
			return batch
		}
		q.mu.Unlock()
		var timer <-chan time.Time
		if n > 0 {
			t := time.NewTimer(wait)
			defer t.Stop()
			timer = t.C
		}
		select {
		case <-q.due:
		case <-timer:
		case <-q.life.Ctx.Done():
			return nil
		}
	}
}

// Run sends one batch after the other.
func (q *Queue) Run() {
	for {
		batch := q.take()
		if batch == nil {
			q.fail(q.rest(), rpc.ErrClosed)
			return
		}
		reply, err := q.send(batch)
		if !errors.Is(err, session.ErrExpired) || q.link.Current.Load() != batch[0].Session { // else Unanswered may still ask
			q.mu.Lock()
			clear(q.taken)
			q.taken = q.taken[:0]
			q.mu.Unlock()
		}
		if err != nil {
			q.fail(batch, err)
			continue
		}
		q.conclude(batch, reply)
	}
}

func (q *Queue) rest() []*Change {
	q.mu.Lock()
	defer q.mu.Unlock()
	rest := q.queue
	q.queue = nil
	return rest
}

// send sends a batch until it is answered.
func (q *Queue) send(batch []*Change) (answer *metapb.MutateReply, _ error) {
	s := batch[0].Session
	if q.link.Current.Load() != s {
		return nil, session.ErrExpired
	}
	req := &metapb.MutateRequest{Session: uint64(s.ID), Leased: true, LeaseTerm: q.leases.LastTerm.Load(), Mutations: make([]*metapb.Mutation, len(batch))}
	for i, c := range batch {
		seq, err := s.Begin(q.life.Ctx)
		if err != nil {
			return nil, err
		}
		c.seq, c.Mutation.Seq = seq, seq
		c.entry.Set(journal.ChangeSeq, seq)
		req.Mutations[i] = c.Mutation
	}
	defer func() {
		forgetChanges(q.life.Journal.Load(), batch, answer)
		for _, c := range batch {
			s.End(c.seq)
		}
	}()
	var reply *metapb.MutateReply
	err := q.link.Masters.Call(q.life.Ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		req.Acked = s.Acked()
		reply, err = metapb.NewMetaClient(conn).Mutate(ctx, req)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case reply.Expired:
		return nil, session.ErrExpired
	case len(reply.Replies) != len(batch):
		return nil, fmt.Errorf("the master answered %d changes instead of %d", len(reply.Replies), len(batch))
	}
	return reply, nil
}

func (q *Queue) finish(n int, lost error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.done += uint64(n)
	if len(q.queue) > 0 {
		q.since = time.Now()
	}
	if lost != nil {
		q.lost = lost
		q.life.Journal.Load().Set(journal.Lost, 1)
	}
	if q.lastName != 0 && q.done >= q.lastName {
		q.lastName = 0
		q.reportIdle()
	}
	q.progress.Wake()
}
