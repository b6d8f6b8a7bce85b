package feed

import (
	"iter"
	"strings"
	"sync/atomic"

	"dfs/meta"
)

// batch is the events of one commit of the store. They never change.
//
// A log has hundreds of thousands of events, and most are never read. So they are kept without pointers, which each
// collection of garbage would follow.
type batch struct {
	number  uint64
	records []record
	names   string               // of all events, one after the other
	details []*meta.EventDetails // of the few events that have some

	placed atomic.Pointer[placed] // nil: no reader has needed it yet
	bytes  int                    // guarded by Log.mu; 0: the log has dropped it
}

// record is an event in a batch.
type record struct {
	meta.EventFacts
	nameEnd uint32 // in batch.names
	details uint32 // its place in batch.details, from 1; 0: it has none
}

// newBatch copies some events, at least one.
func newBatch(number uint64, events []meta.Event) *batch {
	b, length := &batch{number: number, records: make([]record, len(events))}, 0
	for i := range events {
		length += len(events[i].Name)
	}
	var names strings.Builder
	names.Grow(length)
	for i := range events {
		e, r := &events[i], &b.records[i]
		names.WriteString(e.Name)
		if r.EventFacts, r.nameEnd = e.EventFacts, uint32(names.Len()); e.EventDetails != meta.NoDetails {
			b.details = append(b.details, e.EventDetails)
			r.details = uint32(len(b.details))
		}
	}
	b.names = names.String()
	return b
}

func (b *batch) event(i int) meta.Event {
	r, nameStart := &b.records[i], uint32(0)
	if i > 0 {
		nameStart = b.records[i-1].nameEnd
	}
	e := meta.Event{EventFacts: r.EventFacts, Name: b.names[nameStart:r.nameEnd], EventDetails: meta.NoDetails}
	if r.details > 0 {
		e.EventDetails = b.details[r.details-1]
	}
	return e
}

// events yields all in order. Each is valid until the next.
func (b *batch) events() iter.Seq2[int, *meta.Event] {
	return func(yield func(int, *meta.Event) bool) {
		var e meta.Event
		for i := range b.records {
			if e = b.event(i); !yield(i, &e) {
				return
			}
		}
	}
}

func (b *batch) firstIndex() uint64 { return b.records[0].Index }
func (b *batch) end() point         { return after(&b.records[len(b.records)-1].EventFacts) }
