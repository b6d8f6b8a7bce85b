package append

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/chunk/code"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// Times of a link.
const (
	reportAfter = 700 * time.Millisecond // without an answer: report the server to the leader
	stallAfter  = 2 * time.Second        // without an answer: the appends have failed; doubles while the leader finds the server up
	stallMax    = 16 * time.Second
	answerMax   = 30 * time.Second // for one append, while the server answers later appends
	linkIdle    = time.Minute      // without an append: the link closes, because it costs the server memory
)

var (
	errStalled = errors.New("no answer to an append")
	errAway    = errors.New("the server has left the cluster map")
	errIdle    = errors.New("the link was idle")
)

// linkKey names a link. Chains have their own, so that a later server of a chain holds up no other appends.
type linkKey struct {
	server  dfs.NodeID
	chained bool
	era     uint64
	strand  int // of the lane
}

// strands is how many links to one server the lanes share. One goroutine at each end encrypts and checks all bytes of a link,
// so a single one would hold a server with dozens of disks to the speed of one core.
const strands = 8

// eraRecords is after how many records new chunks take new links, and the old links become idle. That is 256 GiB at most.
// Package rpc breaks a connection whose TLS key has encrypted much more, which would look like a failure of the server.
const eraRecords = 256 << 30 / dfs.FragmentBytes

// link is the stream to one chunk server.
type link struct {
	linkKey

	a      *Appender
	addr   string
	ctx    context.Context
	cancel context.CancelFunc
	used   time.Time // when Appender.link returned it last; Appender.mu guards it

	mu      sync.Mutex
	stream  grpc.BidiStreamingClient[chunkpb.AppendRequest, chunkpb.AppendReply] // nil: connecting
	dead    error
	sending bool                 // a goroutine is in drain
	queue   []*outgoing          // not yet given to gRPC
	waiting map[uint64]*outgoing // by id
	next    uint64
	since   time.Time // of the last answer, or of the first append after a pause
}

// outgoing is one fragment of a record on its way to a server.
type outgoing struct {
	rec      *record
	position int
	fragment code.Fragment
	id       uint64
	at       time.Time
}

// link finds or opens the stream to a server.
func (a *Appender) link(id linkKey, addr string) *link {
	a.mu.Lock()
	defer a.mu.Unlock()
	if l := a.links[id]; l != nil && l.addr == addr {
		l.used = time.Now()
		return l
	}
	ctx, cancel := context.WithCancel(a.ctx)
	l := &link{a: a, linkKey: id, addr: addr, ctx: ctx, cancel: cancel, used: time.Now(), waiting: map[uint64]*outgoing{}}
	if a.closed {
		l.dead = ErrClosed
		cancel()
		return l
	}
	a.links[id] = l
	a.stats.Links++
	a.wg.Go(l.run)
	return l
}

// sendInline is the size of a fragment up to which a socket takes it without a wait.
const sendInline = 64 << 10

// send queues one append. One goroutine queues all appends of a chunk, in order. If the link is
// idle, send gives a small append to gRPC itself, which saves a switch of goroutines. Else it returns
// at once.
func (l *link) send(o *outgoing) {
	l.mu.Lock()
	if l.dead != nil {
		err := l.dead
		l.mu.Unlock()
		o.rec.sentOne()
		l.a.linkFailed(l, []*outgoing{o}, err)
		return
	}
	idle := len(l.waiting) == 0
	o.id, o.at = l.next, time.Now()
	l.next++
	l.waiting[o.id] = o
	l.queue = append(l.queue, o)
	if idle {
		l.since = o.at
	}
	drain := l.stream != nil && !l.sending
	if drain {
		l.sending = true
	}
	l.mu.Unlock()
	if idle {
		l.a.timed.Wake()
	}
	switch {
	case drain && idle && len(o.fragment.Data) <= sendInline:
		if l.drain(1) {
			l.a.wg.Go(func() { l.drain(0) })
		}
	case drain:
		l.a.wg.Go(func() { l.drain(0) })
	}
}

// drain gives queued appends to gRPC, at most limit if that is not 0. It reports whether some are
// left: then the caller must go on.
func (l *link) drain(limit int) (left bool) {
	for n := 0; ; n++ {
		l.mu.Lock()
		if len(l.queue) == 0 || l.dead != nil {
			l.sending = false
			l.mu.Unlock()
			return false
		}
		if limit > 0 && n == limit {
			l.mu.Unlock()
			return true
		}
		o := l.queue[0]
		l.queue = l.queue[1:]
		stream := l.stream
		l.mu.Unlock()
		c := o.rec.chunk
		var forward []*chunkpb.Hop
		if l.chained {
			forward = c.chain[1:]
		}
		err := rpc.Send(stream, &chunkpb.AppendRequest{
			Id: o.id, Cluster: uint64(l.a.cfg.Pool.Cluster()), Chunk: uint64(c.id), Fragment: uint32(o.position),
			Session: uint64(c.session), Epoch: uint64(c.epoch), Offset: o.rec.off, RecordLen: uint32(o.rec.length),
			Crcs: o.fragment.CRCs, Data: o.fragment.Data, Intents: o.rec.intents, Key: l.a.key, Forward: forward,
		}, o.rec.sentOne)
		if err != nil {
			// The stream is broken. run receives the true error.
			l.mu.Lock()
			l.sending = false
			l.mu.Unlock()
			return false
		}
	}
}

// run opens the stream, and receives answers until it breaks.
func (l *link) run() {
	err := l.receive()
	l.fail(err)
}

func (l *link) receive() error {
	conn, err := l.a.cfg.Pool.ConnTo(l.addr, l.server)
	if err != nil {
		return err
	}
	stream, err := chunkpb.NewChunkClient(conn).Append(l.ctx)
	if err != nil {
		return err
	}
	l.mu.Lock()
	if l.dead != nil {
		err := l.dead
		l.mu.Unlock()
		return err
	}
	l.stream = stream
	drain := len(l.queue) > 0
	l.sending = drain
	l.mu.Unlock()
	if drain {
		l.a.wg.Go(func() { l.drain(0) })
	}
	for {
		reply, err := stream.Recv()
		if err != nil {
			return err
		}
		l.mu.Lock()
		o := l.waiting[reply.Id]
		delete(l.waiting, reply.Id)
		l.since = time.Now()
		l.mu.Unlock()
		if o == nil {
			return fmt.Errorf("answer to append %d, which was not sent", reply.Id)
		}
		l.a.answered(o, l.server, reply)
	}
}

// fail ends the link. All appends without an answer have failed.
func (l *link) fail(err error) {
	l.mu.Lock()
	if l.dead != nil {
		l.mu.Unlock()
		return
	}
	l.dead = err
	lost := make([]*outgoing, 0, len(l.waiting))
	for _, o := range l.waiting {
		lost = append(lost, o)
	}
	unsent := l.queue
	l.waiting, l.queue = nil, nil
	l.mu.Unlock()
	l.cancel()
	for _, o := range unsent {
		o.rec.sentOne()
	}
	l.a.linkFailed(l, lost, err)
}

// linkFailed breaks the chunks whose appends were lost with a link.
func (a *Appender) linkFailed(l *link, lost []*outgoing, err error) {
	a.mu.Lock()
	if a.links[l.linkKey] == l {
		delete(a.links, l.linkKey)
	}
	hit := false
	for _, o := range lost {
		if !o.rec.dead && !o.rec.acked {
			hit = true
			a.failedLocked(o.rec.chunk)
		}
	}
	if a.closed || errors.Is(err, errAway) || errors.Is(err, errIdle) {
		a.mu.Unlock()
		return
	}
	if hit && l.chained {
		a.unchainLocked(err.Error())
	} else if hit {
		a.stats.ServerFails++
		a.reportLocked(l.server, err.Error())
		if s := a.suspects[l.server]; s.broken.IsZero() {
			s.broken = time.Now()
		}
	}
	a.mu.Unlock()
	a.kick.Wake()
}

// answered takes over a server's answer to one append.
func (a *Appender) answered(o *outgoing, server dfs.NodeID, reply *chunkpb.AppendReply) {
	r := o.rec
	c := r.chunk
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.dead || r.chained && !a.chainAnsweredLocked(r, reply) {
		return
	}
	if errno := dfs.Errno(reply.Errno); errno != dfs.OK {
		a.refusedLocked(c, server, errno, reply.Error)
		return
	}
	if len(a.suspects) > 0 {
		if s := a.suspects[server]; s != nil && !s.reporting {
			delete(a.suspects, server)
		}
	}
	now := time.Now()
	r.disk = max(r.disk, time.Duration(reply.DiskNanos))
	a.disks[server] = max(int(reply.Disks), 1)
	r.waiting--
	r.got |= 1 << o.position
	if !r.chained {
		a.judgeLocked(r, server, now)
	}
	if r.waiting > 0 {
		return
	}
	r.acked = true
	l := c.lane
	moved := false
	for len(c.records) > 0 && c.records[0].acked {
		done := c.records[0]
		c.records = c.records[1:]
		c.acked = done.end
		l.records--
		l.bytes -= done.length
		l.stored.note(done, now)
		if !l.isFirst() || done.pieces[0].stamp > a.pacing.pushed {
			a.pacing.bytes += done.length
		}
		a.stats.AppendTime += now.Sub(done.at)
		moved = true
		for _, p := range done.pieces {
			p.state = ready
			p.file.disk.Add(now, done.disk)
			c.uncommitted++
			a.readyLocked(p.file)
			a.failLocked(p.file)
			if p.file.tracked {
				p.file.changed.Wake()
			}
		}
	}
	if moved {
		l.failures = 0
		if len(l.queue) > 0 {
			a.kick.Wake()
		}
	}
}

// refusedLocked handles an append that a server has refused.
//
// +checklocks:a.mu
func (a *Appender) refusedLocked(c *chunk, server dfs.NodeID, errno dfs.Errno, text string) {
	a.cfg.Logger.Warn("append refused", "server", server.String(), "chunk", c.id.String(), "errno", errno.Error(), "reason", text)
	a.failedLocked(c)
	switch errno {
	case dfs.ENOSPC, dfs.EDQUOT:
		a.full[server] = time.Now().Add(fullPause)
		c.lane.failures, c.lane.retryAt = 0, time.Time{} // a longer pause would hide from writers that the server is full
	case dfs.EIO, dfs.EROFS:
		a.slowLocked(server, time.Now(), text) // it is of no use, even if it is up
		a.reportLocked(server, "append: "+errno.Error()+": "+text)
	}
	a.kick.Wake()
}
