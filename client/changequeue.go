package client

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/receipt"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of the change queue.
const (
	queueDelay = 100 * time.Millisecond // changes gather for so long if no caller waits for them
	queueLazy  = 20 * time.Millisecond  // the same behind a lazy commit: the next fsync would wait for a request with that alone
	queueBatch = 512                    // in one request
	queueMany  = 128                    // so many are sent at once
	queueMax   = 4096                   // with more queued changes, the leader makes each change itself
	queueBytes = 1 << 20                // of one request, about
	lossPause  = time.Second            // no changes in memory for so long after some were lost
)

// errLost says that the session ended before the leader had changes made under its leases.
var errLost = fmt.Errorf("the session ended before the masters had these changes, which are lost: %w", dfs.EIO)

// changeQueue has the changes that were made in memory under exclusive leases. The client sends
// them to the leader in order: soon, or when a caller waits for them, and before it returns a
// lease. Callers are for instance an fsync, a recall, or a change that the leader has to make.
//
// leases.mu is locked before changeQueue.mu.
type changeQueue struct {
	life        *life
	link        *link
	leases      *leases
	on          queueEvents
	commitWaits atomic.Uint64 // counts waits until the leader has the queued changes
	mismatches  atomic.Uint64 // counts changes that the leader has not made as expected
	due         wait.Kick     // wakes run

	mu       sync.Mutex
	queue    []*change
	since    time.Time // of the oldest in queue
	added    uint64
	done     uint64    // so many changes are answered or lost
	urgent   uint64    // a caller waits for so many
	lazy     uint64    // sequence of the last lazy commit
	progress wait.News // done grows
	lost     error     // lost changes that no call has reported
	lastName uint64    // sequence of the last change that is no commit; 0: it is answered
	losses   uint64    // counts losses
	refuse   time.Time // no changes in memory before,
	refused  bool      // and before one was refused
}

// change is one change that was made in memory.
type change struct {
	session  *session
	mutation *metapb.Mutation
	inos     []dfs.Ino      // that the change concerns
	cached   []*cachedInode // the same inodes: each counts the change
	named    dfs.Ino        // the one that a rename or link gives a name; 0: none
	commit   bool           // the client does not know its result before the reply
	urgent   bool           // it is sent at once
	lazy     bool           // it is sent after queueLazy
	made     bool           // the leader has made the change, and returned the expected inode; leases.mu guards it
	attr     *dfs.Attr      // what the client expects the inode to be afterwards; nil: not checked
	bytes    int
	seq      uint64
	entry    *journal.Entry                   // nil: the journal does not have it
	receipt  *receipt.Receipt                 // of the kernel's request, until the change is queued; may be nil
	answered func(*metapb.MutateReply, error) // gets the reply, or why there is none; nil: no caller waits
}

// queueEvents is what a queue tells and asks its client.
type queueEvents struct {
	pending   func(bool)                       // see client.Config.OnPending; may be nil
	orphans   func(inos []uint64)              // have lost their last name
	differ    func([]dfs.Ino)                  // are not what programs were shown
	unknown   func([]dfs.Ino)                  // may have changed without a reply
	closed    func([]dfs.Ino) []dfs.Ino        // returns those that are not open
	alsoWants func(*metapb.Mutation) []dfs.Ino // asks in a change for the leases on further inodes, and returns them
}

// newChangeQueue returns an empty queue, which sends nothing until run.
func newChangeQueue(lf *life, k *link, l *leases, on queueEvents) *changeQueue {
	return &changeQueue{life: lf, link: k, leases: l, on: on, due: wait.NewKick()}
}

// inheritLoss notes that an earlier process has lost changes.
func (q *changeQueue) inheritLoss() {
	q.noteLoss(0)
	q.finish(0, errLost)
}

// inheritNone notes that the leader has the changes of an earlier process.
func (q *changeQueue) inheritNone() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reportIdle()
}

// open reports whether changes can be made in memory now.
func (q *changeQueue) open() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) < queueMax && !q.refusing()
}

// crowded reports whether the queue is full, or will be within one batch.
func (q *changeQueue) crowded() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.added-q.done >= queueMax
}

// awaitRoom waits while the queue is crowded.
func (q *changeQueue) awaitRoom(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.added-q.done >= queueMax {
		if err := q.progress.Wait(ctx, &q.mu); err != nil {
			return err
		}
	}
	return nil
}

// add queues a change. The caller holds leases.mu, so that the order is that of the changes in
// memory.
//
// +checklocks:q.leases.mu
func (q *changeQueue) add(c *change) {
	c.cached = q.leases.countQueued(c.inos, c.commit)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == 0 {
		q.since = time.Now()
	}
	c.note(q.life.journal)
	q.queue = append(q.queue, c)
	q.added++
	if !c.commit {
		if q.lastName == 0 && q.on.pending != nil {
			q.on.pending(true)
		}
		q.lastName = q.added
	}
	switch {
	case c.lazy:
		q.lazy = q.added
	case c.urgent:
		q.urgent = q.added
	}
	if len(q.queue) == 1 || c.lazy || c.urgent || len(q.queue) == queueMany {
		q.due.Wake()
	}
}

// flush waits until all changes that are queued now are answered or lost.
func (q *changeQueue) flush(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	target := q.added
	if q.done >= target {
		return nil
	}
	defer q.life.activity.Wait(ctx, activity.Leader).End()
	q.commitWaits.Add(1)
	q.urgent = max(q.urgent, target)
	q.due.Wake()
	for q.done < target {
		if err := q.progress.Wait(ctx, &q.mu); err != nil {
			return err
		}
	}
	return nil
}

// hurry sends lazy commits at once, because a caller is about to wait for a commit.
func (q *changeQueue) hurry() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lazy > max(q.done, q.urgent) {
		q.urgent = q.lazy
		q.due.Wake()
	}
}

// empty reports whether no change is queued or waits for its reply.
func (q *changeQueue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.done >= q.added
}

// flushInTime is flush within Config.OpTimeout.
func (q *changeQueue) flushInTime(ctx context.Context) error {
	if q.empty() {
		return nil
	}
	ctx, cancel := q.life.bound(ctx)
	defer cancel()
	return q.flush(ctx)
}

// sync is flushInTime, and reports lost changes.
func (q *changeQueue) sync(ctx context.Context) error {
	if err := q.flushInTime(ctx); err != nil {
		return err
	}
	return q.reportLost(ctx)
}

// reportLost returns an error once after changes were lost.
func (q *changeQueue) reportLost(context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	err := q.lost
	q.lost = nil
	if err != nil {
		q.life.journal.Set(journal.Lost, 0)
		q.reportIdle()
	}
	return err
}

// noteLoss notes that changes were lost. The next change is refused, and so are further ones for a while.
func (q *changeQueue) noteLoss(refuse time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.losses++
	q.refused = false
	q.refuse = time.Now().Add(refuse)
}

// refuses returns an error for a change that follows lost ones. The program does not know of the
// loss: it might remove the old version of a file whose new version is gone. losses is lossCount
// from before the change began, or anyLosses.
func (q *changeQueue) refuses(losses uint64) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if losses == anyLosses || q.losses == losses && !q.refusing() {
		return nil
	}
	q.refused = true
	return errLost
}

// +checklocks:q.mu
func (q *changeQueue) refusing() bool {
	return q.losses > 0 && (!q.refused || time.Now().Before(q.refuse))
}

// anyLosses is for changes that losses do not matter to.
const anyLosses = math.MaxUint64

func (q *changeQueue) lossCount() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.losses
}

// reportIdle calls OnPending if nothing would be lost silently when this process dies.
//
// +checklocks:q.mu
func (q *changeQueue) reportIdle() {
	if q.lastName == 0 && q.lost == nil && q.on.pending != nil {
		q.on.pending(false)
	}
}

// take waits until changes are due, and takes a batch of them.
func (q *changeQueue) take() []*change {
	for {
		q.mu.Lock()
		n := len(q.queue)
		due := n > 0 && (q.done < q.urgent || n >= queueMany)
		wait := queueDelay - time.Since(q.since)
		if q.done < q.lazy {
			wait -= queueDelay - queueLazy
		}
		if due || n > 0 && wait <= 0 {
			k, bytes := 0, 0
			for k < n && k < queueBatch && bytes < queueBytes && q.queue[k].session == q.queue[0].session {
				bytes += q.queue[k].bytes
				k++
			}
			batch := q.queue[:k:k]
			q.queue = q.queue[k:]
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
		case <-q.life.ctx.Done():
			return nil
		}
	}
}

// run sends one batch after the other.
func (q *changeQueue) run() {
	for {
		batch := q.take()
		if batch == nil {
			q.fail(q.rest(), rpc.ErrClosed)
			return
		}
		reply, err := q.send(batch)
		if err != nil {
			q.fail(batch, err)
			continue
		}
		q.conclude(batch, reply)
	}
}

func (q *changeQueue) rest() []*change {
	q.mu.Lock()
	defer q.mu.Unlock()
	rest := q.queue
	q.queue = nil
	return rest
}

// send sends a batch until it is answered.
func (q *changeQueue) send(batch []*change) (answer *metapb.MutateReply, _ error) {
	s := batch[0].session
	if q.link.current.Load() != s {
		return nil, errExpired
	}
	req := &metapb.MutateRequest{Session: uint64(s.id), Leased: true, LeaseTerm: q.leases.lastTerm.Load(), Mutations: make([]*metapb.Mutation, len(batch))}
	for i, c := range batch {
		seq, err := s.begin(q.life.ctx)
		if err != nil {
			return nil, err
		}
		c.seq, c.mutation.Seq = seq, seq
		c.entry.Set(changeSeq, seq)
		req.Mutations[i] = c.mutation
	}
	defer func() {
		forgetChanges(q.life.journal, batch, answer)
		for _, c := range batch {
			s.end(c.seq)
		}
	}()
	var reply *metapb.MutateReply
	err := q.link.masters.Call(q.life.ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		req.Acked = s.acked()
		reply, err = metapb.NewMetaClient(conn).Mutate(ctx, req)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case reply.Expired:
		return nil, errExpired
	case len(reply.Replies) != len(batch):
		return nil, fmt.Errorf("the master answered %d changes instead of %d", len(reply.Replies), len(batch))
	}
	return reply, nil
}

// countQueued has the inodes of a change count it, until uncountQueued.
//
// +checklocks:l.mu
func (l *leases) countQueued(inos []dfs.Ino, commit bool) (counted []*cachedInode) {
	for _, ino := range inos {
		n := l.inodes[ino]
		if n.queued++; commit {
			n.queuedCommits++
		}
		counted = append(counted, n)
		l.clock.changed(ino)
	}
	return counted
}

func (q *changeQueue) finish(n int, lost error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.done += uint64(n)
	if len(q.queue) > 0 {
		q.since = time.Now()
	}
	if lost != nil {
		q.lost = lost
		q.life.journal.Set(journal.Lost, 1)
	}
	if q.lastName != 0 && q.done >= q.lastName {
		q.lastName = 0
		q.reportIdle()
	}
	q.progress.Wake()
}
