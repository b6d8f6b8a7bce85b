package client

import (
	"context"
	"fmt"
	"math"
	"sync"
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
	fs  *FS
	due wait.Kick // wakes run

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

func newChangeQueue(fs *FS) *changeQueue { return &changeQueue{fs: fs, due: wait.NewKick()} }

// open reports whether changes can be made in memory now.
func (l *changeQueue) open() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue) < queueMax && !l.refusing()
}

// crowded reports whether the queue is full, or will be within one batch.
func (l *changeQueue) crowded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.added-l.done >= queueMax
}

// awaitRoom waits while the queue is crowded.
func (l *changeQueue) awaitRoom(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.added-l.done >= queueMax {
		if err := l.progress.Wait(ctx, &l.mu); err != nil {
			return err
		}
	}
	return nil
}

// add queues a change. The caller holds leases.mu, so that the order is that of the changes in
// memory.
func (l *changeQueue) add(c *change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == 0 {
		l.since = time.Now()
	}
	c.note(l.fs.cfg.Journal)
	l.queue = append(l.queue, c)
	l.added++
	if !c.commit {
		if l.lastName == 0 && l.fs.cfg.OnPending != nil {
			l.fs.cfg.OnPending(true)
		}
		l.lastName = l.added
	}
	switch {
	case c.lazy:
		l.lazy = l.added
	case c.urgent:
		l.urgent = l.added
	}
	if len(l.queue) == 1 || c.lazy || c.urgent || len(l.queue) == queueMany {
		l.due.Wake()
	}
}

// flush waits until all changes that are queued now are answered or lost.
func (l *changeQueue) flush(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	target := l.added
	if l.done >= target {
		return nil
	}
	defer l.fs.activity.Wait(ctx, activity.Leader).End()
	l.fs.commitWaits.Add(1)
	l.urgent = max(l.urgent, target)
	l.due.Wake()
	for l.done < target {
		if err := l.progress.Wait(ctx, &l.mu); err != nil {
			return err
		}
	}
	return nil
}

// hurry sends lazy commits at once, because a caller is about to wait for a commit.
func (l *changeQueue) hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lazy > max(l.done, l.urgent) {
		l.urgent = l.lazy
		l.due.Wake()
	}
}

// empty reports whether no change is queued or waits for its reply.
func (l *changeQueue) empty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done >= l.added
}

// flushInTime is flush within Config.OpTimeout.
func (l *changeQueue) flushInTime(ctx context.Context) error {
	if l.empty() {
		return nil
	}
	ctx, cancel := l.fs.bound(ctx)
	defer cancel()
	return l.flush(ctx)
}

// sync is flushInTime, and reports lost changes.
func (l *changeQueue) sync(ctx context.Context) error {
	if err := l.flushInTime(ctx); err != nil {
		return err
	}
	return l.reportLost(ctx)
}

// reportLost returns an error once after changes were lost.
func (l *changeQueue) reportLost(context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.lost
	l.lost = nil
	if err != nil {
		l.fs.cfg.Journal.Set(journal.Lost, 0)
		l.reportIdle()
	}
	return err
}

// noteLoss notes that changes were lost. The next change is refused, and so are further ones for a while.
func (l *changeQueue) noteLoss(refuse time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.losses++
	l.refused = false
	l.refuse = time.Now().Add(refuse)
}

// refuses returns an error for a change that follows lost ones. The program does not know of the
// loss: it might remove the old version of a file whose new version is gone. losses is lossCount
// from before the change began, or anyLosses.
func (l *changeQueue) refuses(losses uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if losses == anyLosses || l.losses == losses && !l.refusing() {
		return nil
	}
	l.refused = true
	return errLost
}

// +checklocks:l.mu
func (l *changeQueue) refusing() bool {
	return l.losses > 0 && (!l.refused || time.Now().Before(l.refuse))
}

// anyLosses is for changes that losses do not matter to.
const anyLosses = math.MaxUint64

func (l *changeQueue) lossCount() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.losses
}

// reportIdle calls OnPending if nothing would be lost silently when this process dies.
//
// +checklocks:l.mu
func (l *changeQueue) reportIdle() {
	if l.lastName == 0 && l.lost == nil && l.fs.cfg.OnPending != nil {
		l.fs.cfg.OnPending(false)
	}
}

// take waits until changes are due, and takes a batch of them.
func (l *changeQueue) take() []*change {
	for {
		l.mu.Lock()
		n := len(l.queue)
		due := n > 0 && (l.done < l.urgent || n >= queueMany)
		wait := queueDelay - time.Since(l.since)
		if l.done < l.lazy {
			wait -= queueDelay - queueLazy
		}
		if due || n > 0 && wait <= 0 {
			k, bytes := 0, 0
			for k < n && k < queueBatch && bytes < queueBytes && l.queue[k].session == l.queue[0].session {
				bytes += l.queue[k].bytes
				k++
			}
			batch := l.queue[:k:k]
			l.queue = l.queue[k:]
			if len(l.queue) == 0 {
				l.queue = nil
			}
			l.mu.Unlock()
			return batch
		}
		l.mu.Unlock()
		var timer <-chan time.Time
		if n > 0 {
			t := time.NewTimer(wait)
			defer t.Stop()
			timer = t.C
		}
		select {
		case <-l.due:
		case <-timer:
		case <-l.fs.ctx.Done():
			return nil
		}
	}
}

// run sends one batch after the other.
func (l *changeQueue) run() {
	for {
		batch := l.take()
		if batch == nil {
			l.fail(l.rest(), rpc.ErrClosed)
			return
		}
		reply, err := l.send(batch)
		if err != nil {
			l.fail(batch, err)
			continue
		}
		l.conclude(batch, reply)
	}
}

func (l *changeQueue) rest() []*change {
	l.mu.Lock()
	defer l.mu.Unlock()
	rest := l.queue
	l.queue = nil
	return rest
}

// send sends a batch until it is answered.
func (l *changeQueue) send(batch []*change) (answer *metapb.MutateReply, _ error) {
	fs, s := l.fs, batch[0].session
	if fs.session.Load() != s {
		return nil, errExpired
	}
	req := &metapb.MutateRequest{Session: uint64(s.id), Leased: true, LeaseTerm: fs.leases.lastTerm.Load(), Mutations: make([]*metapb.Mutation, len(batch))}
	for i, c := range batch {
		seq, err := s.begin(fs.ctx)
		if err != nil {
			return nil, err
		}
		c.seq, c.mutation.Seq = seq, seq
		c.entry.Set(changeSeq, seq)
		req.Mutations[i] = c.mutation
	}
	defer func() {
		forgetChanges(fs.cfg.Journal, batch, answer)
		for _, c := range batch {
			s.end(c.seq)
		}
	}()
	var reply *metapb.MutateReply
	err := fs.masters.Call(fs.ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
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
func (l *leases) countQueued(c *change) {
	for _, ino := range c.inos {
		n := l.inodes[ino]
		n.queued++
		if c.commit {
			n.queuedCommits++
		}
		c.cached = append(c.cached, n)
		l.clock.changed(ino)
	}
}

func (l *changeQueue) finish(n int, lost error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done += uint64(n)
	if len(l.queue) > 0 {
		l.since = time.Now()
	}
	if lost != nil {
		l.lost = lost
		l.fs.cfg.Journal.Set(journal.Lost, 1)
	}
	if l.lastName != 0 && l.done >= l.lastName {
		l.lastName = 0
		l.reportIdle()
	}
	l.progress.Wake()
}
