package activity

import (
	"context"
	"sync/atomic"
	"time"
)

// Party is what an operation waits for.
type Party int

// The parties.
const (
	Leader Party = iota
	Chunks
	Kernel // it drops pages, names or attributes
	parties
)

// Waiting is a wait under way.
type Waiting struct {
	op    *Operation // nil: the wait does not count
	party Party
	began time.Time
}

// traces returns the operation in ctx; nil if there is none, or if no admin traces.
func (r *Recorder) traces(ctx context.Context) *Operation {
	if r.tracedMax.Load() == 0 {
		return nil
	}
	op, _ := ctx.Value(OperationKey{}).(*Operation)
	return op
}

// Wait begins a wait of the operation in ctx. Of waits that overlap, the first one counts.
func (r *Recorder) Wait(ctx context.Context, party Party) Waiting {
	op, _ := ctx.Value(OperationKey{}).(*Operation)
	if op == nil {
		return Waiting{}
	}
	if op.last.Store(int32(party) + 1); r.tracedMax.Load() == 0 || op.waiting.Swap(true) {
		return Waiting{}
	}
	return Waiting{op, party, time.Now()}
}

// LastWait names the party for which the operation has waited last, for people.
func (op *Operation) LastWait() string {
	return [parties + 1]string{"other calls of this mount", Leader + 1: "the leader", Chunks + 1: "chunk servers", Kernel + 1: "the kernel"}[op.last.Load()]
}

// End ends a wait.
func (w Waiting) End() {
	if w.op != nil {
		w.op.waited[w.party].Add(int64(time.Since(w.began)))
		w.op.waiting.Store(false)
	}
}

// Limited notes that the operation in ctx has waited for a rate limit.
func (r *Recorder) Limited(ctx context.Context, took time.Duration) {
	r.limited.Add(uint64(took))
	if op, _ := ctx.Value(OperationKey{}).(*Operation); op != nil {
		op.limited.Add(int64(took))
	}
}

// Disk notes that the disk of a chunk server has worked for the operation in ctx, up to now.
func (r *Recorder) Disk(ctx context.Context, took time.Duration) {
	if op := r.traces(ctx); op != nil {
		op.disk.Add(time.Now(), took)
	}
}

// Busy adds up spans of time. Where they overlap, as the work of several disks does, the time counts once.
type Busy struct {
	until, total atomic.Int64 // nanoseconds
}

// Add counts a span by its end. Spans come in the order of their ends.
func (b *Busy) Add(end time.Time, took time.Duration) {
	now := end.UnixNano()
	b.total.Add(max(0, min(int64(took), now-b.until.Swap(now))))
}

// Total returns the sum so far.
func (b *Busy) Total() time.Duration { return time.Duration(b.total.Load()) }
