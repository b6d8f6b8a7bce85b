package feed

import (
	"iter"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"unsafe"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
)

// DefaultBytes is the size of a master's Log.
const DefaultBytes = 64 << 20

// Log has the latest events, up to some bytes. One goroutine adds to it, and any number read.
type Log struct {
	limit     int
	published atomic.Uint64 // the rows have all entries up to this index
	news      wait.Kick     // events have been published

	mu      sync.Mutex
	batches []*batch // the oldest first
	floor   point    // no event behind it is missing
	bytes   int
	count   uint64 // numbers the batches. It skips one where events are missing

	// The events that a reader must undo to get from today's rows to an earlier moment, by inode, in order.
	// Only readers need them, so the first one lists what has come since the last. A follower never does.
	renames turns // the inode has lost a name; or it is a folder that has got one
	rights  turns // the folder has got other rights, or is gone
	listed  int   // so many of the batches are in these tables
}

type turns map[dfs.Ino][]turn

// turn is an event of a batch.
type turn struct {
	*batch
	i int
}

// NewLog returns an empty log of at most so many bytes.
func NewLog(bytes int) *Log {
	return &Log{limit: bytes, news: wait.NewKick(), renames: turns{}, rights: turns{}}
}

// Restart empties the log of a master whose rows are at an index without the commands before it: at its start, or after a snapshot.
func (l *Log) Restart(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.emptyLocked()
	l.floor = afterEntry(index)
	l.published.Store(index)
}

// Append copies the events of a commit into the log. It comes before the commit, so that a reader of the rows can undo all that they have.
// No reader gets an event that its rows lack.
func (l *Log) Append(events []meta.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, e := range slices.Backward(events) {
		if e.Kind != meta.EventPurged {
			continue
		}
		l.emptyLocked()
		if last := lastChange(events[:i]); last != nil { // a reader that has had all events misses nothing
			l.floor = after(&last.EventFacts)
		}
		events = events[i+1:]
		break
	}
	if len(events) == 0 {
		return
	}
	l.count++
	b := newBatch(l.count, events)
	b.bytes = batchBytes
	for i := range events {
		b.bytes += bytesOf(&events[i])
		for range l.turnsOf(&events[i]) {
			b.bytes += turnBytes
		}
	}
	l.batches, l.bytes = append(l.batches, b), l.bytes+b.bytes
	for l.bytes > l.limit {
		l.dropLocked()
	}
}

func lastChange(events []meta.Event) *meta.Event {
	for i, e := range slices.Backward(events) {
		if e.Kind != meta.EventPurged {
			return &events[i]
		}
	}
	return nil
}

// Publish follows the commit of the rows up to an index. news says that it had events.
func (l *Log) Publish(index uint64, news bool) {
	if l.published.Store(index); news {
		l.news.Wake()
	}
}

// Bytes returns about how much memory the log takes.
func (l *Log) Bytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// What the parts of a log take on the heap, about.
const (
	batchBytes  = 224
	turnBytes   = 88
	folderBytes = int(unsafe.Sizeof(folder{}) + unsafe.Sizeof(meta.Permissions{}))
)

// bytesOf counts an event with its place, so that a reader who finds the places of old events does not push them out.
func bytesOf(e *meta.Event) int {
	n := int(unsafe.Sizeof(record{})+unsafe.Sizeof(places{})) + len(e.Name)
	if e.EventDetails != meta.NoDetails {
		n += int(unsafe.Sizeof(*e.EventDetails)) + len(e.From.Name) + len(e.ETag) + len(e.Long)
	}
	for _, s := range [...]*meta.Permissions{e.Before, e.After, e.Readers} {
		if s != nil {
			n += int(unsafe.Sizeof(*s)) + len(s.ACL) + len(s.Long)
		}
	}
	return n
}

// turnsOf yields where an event is listed. The caller holds mu.
func (l *Log) turnsOf(e *meta.Event) iter.Seq2[turns, dfs.Ino] {
	return func(yield func(turns, dfs.Ino) bool) {
		renamed := e.Kind&(meta.EventMoved|meta.EventRemoved) != 0 || e.Type == dfs.TypeDir && e.Flags&meta.MovedIn != 0
		if renamed && e.Ino != 0 && !yield(l.renames, e.Ino) {
			return
		}
		changed := e.Ino
		if e.Replaced != 0 && e.Flags&meta.Exchanged == 0 {
			if changed = e.Replaced; !yield(l.renames, changed) {
				return
			}
		}
		if e.Before != nil {
			yield(l.rights, changed)
		}
	}
}

// +checklocks:l.mu
func (l *Log) emptyLocked() {
	for l.count++; len(l.batches) > 0; {
		l.dropLocked()
	}
}

// dropLocked drops the oldest batch.
//
// +checklocks:l.mu
func (l *Log) dropLocked() {
	b := l.batches[0]
	if l.listed > 0 {
		l.unlistLocked(b)
	}
	l.batches[0] = nil
	l.batches, l.floor, l.bytes, b.bytes = l.batches[1:], b.end(), l.bytes-b.bytes, 0
}

// listLocked adds the batches to the tables that they lack.
//
// +checklocks:l.mu
func (l *Log) listLocked() {
	for _, b := range l.batches[l.listed:] {
		for i, e := range b.events() {
			for table, ino := range l.turnsOf(e) {
				table[ino] = append(table[ino], turn{b, i})
			}
		}
	}
	l.listed = len(l.batches)
}

// +checklocks:l.mu
func (l *Log) unlistLocked(oldest *batch) {
	for _, e := range oldest.events() {
		for table, ino := range l.turnsOf(e) {
			list := table[ino]
			if list[0], table[ino] = (turn{}), list[1:]; len(list) == 1 {
				delete(table, ino)
			}
		}
	}
	l.listed--
}

// next returns the first batch with events behind a point, or nil. whole is false if the log has dropped some.
func (l *Log) next(p point) (b *batch, whole bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := sort.Search(len(l.batches), func(i int) bool { return l.batches[i].end().compare(p) > 0 }); i < len(l.batches) {
		b = l.batches[i]
	}
	return b, p.compare(l.floor) >= 0
}

// keep gives a batch its places. It reports false if the log has dropped the batch, and so perhaps events that they depend on.
func (l *Log) keep(b *batch, p *placed, bytes int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b.bytes > 0 && b.placed.CompareAndSwap(nil, p) {
		b.bytes, l.bytes = b.bytes+bytes, l.bytes+bytes
	}
	return b.bytes > 0
}

// isDetached reports whether a folder has lost its name, and got no other. If a job removes its tree, its row does not tell:
// that stays until the job ends, which makes no further event.
func (l *Log) isDetached(ino dfs.Ino, upTo uint64) bool {
	_, last := l.firstTurn(l.renames, ino, &meta.Event{EventFacts: meta.EventFacts{Index: upTo, Position: math.MaxUint32}}, upTo, nil)
	return last != nil && last.Kind == meta.EventRemoved
}

// firstTurn returns the first event of a table that fits, for an inode, behind e and up to an index. last is the one before e.
func (l *Log) firstTurn(table turns, ino dfs.Ino, e *meta.Event, upTo uint64, fits func(*meta.Event) bool) (first, last *meta.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listLocked()
	list := table[ino]
	i := sort.Search(len(list), func(i int) bool {
		return before(&list[i].records[list[i].i].EventFacts).compare(before(&e.EventFacts)) > 0
	})
	if i > 0 {
		last = new(list[i-1].event(list[i-1].i))
	}
	for _, t := range list[i:] {
		if later := t.event(t.i); later.Index > upTo {
			break
		} else if fits == nil || fits(&later) {
			return &later, last
		}
	}
	return nil, last
}
