package webhook

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/protocol/receiver"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

const (
	// queueEvents bounds the memory of a webhook: about 3 MiB, and 13 MiB with the longest keys. Later events wait in the feed.
	queueEvents = 10_000
	// idleStoreEvery is how often a cursor is stored that has only passed the changes of other folders. Storing it is a
	// change itself, so without this pause an idle cluster would write at each report.
	idleStoreEvery = time.Minute
	errorBytes     = 500
)

// delivery is the work for one webhook, for as long as this gateway has its lock.
type delivery struct {
	cfg   *Config
	name  string
	id    uint64
	queue chan *event

	mu sync.Mutex
	// +checklocks:mu
	address receiver.Address
	// +checklocks:mu
	streams map[uint64]*progress // by the id of the subscription
	// +checklocks:mu
	posting trouble // of the event at the head of the queue: since when it waits, and the error of its last try
	// +checklocks:mu
	gap *metapb.WebhookGap // that the leader does not know yet
}

// trouble is a wait.
type trouble struct {
	since time.Time // zero: there is none
	err   error
	key   string // of a post, with its bucket
}

// position is a cursor of the feed, with its time.
type position struct {
	cursor string
	nanos  int64
}

// progress is how far the events of one bucket have come.
type progress struct {
	bucket  string
	stop    context.CancelFunc
	read    position // all before it is acknowledged, or in the queue
	safe    position // all before it is acknowledged
	pending int      // events in the queue
	reading trouble

	stored   string // the cursor that the leader has
	storedAt time.Time
	posted   bool // since then
}

func newDelivery(cfg *Config, w *metapb.Webhook) *delivery {
	return &delivery{cfg: cfg, name: w.Name, id: w.Id, queue: make(chan *event, cmp.Or(cfg.Queue, queueEvents)), streams: map[uint64]*progress{}}
}

// run delivers until ctx ends or the lock is lost, or until it finds that no bucket uses the webhook.
func (d *delivery) run(ctx context.Context, lost <-chan struct{}) (unused bool) {
	var wg wait.Group
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		select {
		case <-lost:
			cancel()
		case <-ctx.Done():
		}
	})
	wg.Go(func() { (&poster{delivery: d}).run(ctx) })
	for again := true; again; again = wait.For(ctx, reportEvery) {
		order, err := d.report(ctx, idleStoreEvery)
		switch {
		case err == nil && len(order.Subscriptions) == 0:
			return true
		case err == nil:
			for _, s := range d.obey(ctx, order) {
				wg.Go(s.run)
			}
		case ctx.Err() == nil:
			d.cfg.Logger.Warn("cannot store the progress of a webhook", "webhook", d.name, "err", err)
		}
	}
	return false
}

// obey takes over the address, ends the streams of former subscriptions, and returns those of new ones.
func (d *delivery) obey(ctx context.Context, order *metapb.DeliveryOrder) (fresh []*stream) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.address = receiver.FromSecret(order.Webhook.Secret, order.Webhook.CaCert)
	former := maps.Clone(d.streams)
	for _, sub := range order.Subscriptions {
		if delete(former, sub.Id); d.streams[sub.Id] != nil {
			continue
		}
		s := &stream{delivery: d, bucket: sub.Bucket, at: position{sub.Cursor, sub.TimeNanos}}
		s.progress = &progress{bucket: sub.Bucket, read: s.at, safe: s.at, stored: sub.Cursor, storedAt: time.Now()}
		s.ctx, s.progress.stop = context.WithCancel(ctx)
		d.streams[sub.Id], fresh = s.progress, append(fresh, s)
	}
	for id, p := range former {
		p.stop()
		delete(d.streams, id)
	}
	return fresh
}

// report sends the state and the cursors. It leaves out a cursor that was stored less than idle ago, unless events were posted since.
func (d *delivery) report(ctx context.Context, idle time.Duration) (order *metapb.DeliveryOrder, err error) {
	req := d.newReport(idle)
	err = d.cfg.Client.Gateway().CallWebhooks(ctx, func(ctx context.Context, c metapb.WebhooksClient) (err error) {
		order, err = c.ReportDelivery(ctx, req)
		return err
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, sub := range req.Advanced {
		if p := d.streams[sub.Id]; err == nil {
			p.stored, p.storedAt = sub.Cursor, time.Now()
		} else {
			p.posted = true // so that the next report has it
		}
	}
	if err == nil && d.gap == req.Gap {
		d.gap = nil
	}
	return order, err
}

func (d *delivery) newReport(idle time.Duration) *metapb.DeliveryReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	state := &metapb.DeliveryState{Gateway: d.cfg.Host, Full: len(d.queue) == cap(d.queue)}
	req, troubles := &metapb.DeliveryReport{Id: d.id, State: state, Gap: d.gap}, []trouble{d.posting}
	for _, id := range slices.Sorted(maps.Keys(d.streams)) {
		p := d.streams[id]
		if p.safe.cursor != p.stored && (p.posted || time.Since(p.storedAt) >= idle) {
			req.Advanced, p.posted = append(req.Advanced, &metapb.Subscription{Bucket: p.bucket, Id: id, Cursor: p.safe.cursor, TimeNanos: p.safe.nanos}), false
		}
		state.Backlog, troubles = state.Backlog+uint64(p.pending), append(troubles, p.reading)
	}
	for _, t := range troubles {
		if !t.since.IsZero() {
			state.LateNanos = max(state.LateNanos, int64(time.Since(t.since)))
		}
		if t.err != nil && state.Error == "" {
			state.Error = strings.ToValidUTF8(t.err.Error()[:min(len(t.err.Error()), errorBytes)], "?")
			state.StuckAt = strings.ToValidUTF8(t.key, "?")
		}
	}
	return req
}

// enqueue waits for room in the queue.
func (d *delivery) enqueue(e *event) error {
	d.mu.Lock()
	e.stream.progress.pending++
	d.mu.Unlock()
	e.queued = time.Now()
	select {
	case d.queue <- e:
		return nil
	case <-e.stream.ctx.Done():
		return e.stream.ctx.Err()
	}
}

// advance notes that the queue has all events of a bucket before a position.
func (d *delivery) advance(p *progress, to position) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.read = to; p.pending == 0 {
		p.safe = to
	}
}

// try notes that an event is at the head of the queue, with the error of its last try. It returns the address for the next one.
func (d *delivery) try(e *event, err error) receiver.Address {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.posting, e.stream.progress.safe = trouble{e.queued, err, e.stream.bucket + "/" + e.key}, e.after
	return d.address
}

// finish notes that the head of the queue is acknowledged, or dropped with its stream. Only the former moves the cursor.
func (d *delivery) finish(e *event, acknowledged bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := e.stream.progress
	if d.posting = (trouble{}); !acknowledged {
		return
	}
	if p.pending, p.posted = p.pending-1, true; p.pending == 0 {
		p.safe = p.read
	}
}

// noteReading notes the result of reading a bucket's events, and reports whether a trouble has begun.
func (d *delivery) noteReading(p *progress, err error) (begins bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	begins = err != nil && p.reading.err == nil
	if p.reading.err = err; begins {
		p.reading.since = time.Now()
	} else if err == nil {
		p.reading = trouble{}
	}
	return begins
}

func (d *delivery) noteGap(gap *metapb.WebhookGap) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.gap = gap
}
