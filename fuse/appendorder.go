package fuse

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/fuse/internal/caller"
	"dfs/internal/wait"
)

// appendOrder keeps the parts of a direct append in order. The kernel sends them all at once (FUSE_ASYNC_DIO), and
// goroutines overtake each other. Their offsets do not show which is first, because the kernel may have an old size.
//
// The kernel numbers its requests in order, and begins no append before the last one has all replies. So a part with a
// lower number than one that is written belongs to the same call, and goes in front of it. Moving bytes is costly, so a
// part that lies beyond the end of the file waits a moment for the earlier ones.
type appendOrder struct {
	turn sync.Mutex // held while a part is written

	mu      sync.Mutex
	written []caller.WritePart // the last ones, in the order of the file
	next    int64              // the offset behind the last of them
	failed  time.Time          // when the part in front of next was not written wholly; zero: it was
	news    wait.News
}

// Bounds of appendOrder.
const (
	earlierWait = 50 * time.Millisecond // for earlier parts
	failedCall  = time.Second           // the other parts of a failed call arrive within it
	writtenMax  = 4 * backgroundMax     // parts
)

// inherit notes the parts that earlier processes have written, by their numbers.
func (o *appendOrder) inherit(lengths map[uint64]int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, unique := range slices.Sorted(maps.Keys(lengths)) {
		o.written = append(o.written, caller.WritePart{Unique: unique, Len: lengths[unique]})
	}
}

// inOrder writes a part. size returns the size of the file. write gets the length of the parts that have overtaken this one.
func (o *appendOrder) inOrder(p caller.WritePart, size func() int64, write func(overtaken int64) (int, error)) (n int, err error) {
	o.awaitEarlier(p, size())
	o.turn.Lock()
	defer o.turn.Unlock()
	overtaken, skip := o.find(p)
	if !skip {
		n, err = write(overtaken)
	}
	if !errors.Is(err, caller.ErrYields) {
		o.add(p, int64(n))
	}
	return n, err
}

func (o *appendOrder) awaitEarlier(p caller.WritePart, size int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.Off > max(size, o.next) {
		o.news.Until(&o.mu, earlierWait, func() bool { return p.Off <= o.next })
	}
}

// find returns the length of the written parts that belong behind p. skip says that the part before p has failed:
// the program learns that its write ended there, so the file must end there too.
func (o *appendOrder) find(p caller.WritePart) (overtaken int64, skip bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, later := range o.written[o.placeLocked(p):] {
		overtaken += later.Len
	}
	return overtaken, p.Off == o.next && time.Since(o.failed) < failedCall
}

// placeLocked returns how many written parts belong in front of p.
//
// +checklocks:o.mu
func (o *appendOrder) placeLocked(p caller.WritePart) int {
	i := len(o.written)
	for i > 0 && o.written[i-1].Unique > p.Unique {
		i--
	}
	return i
}

// add notes that n bytes of a part are written.
func (o *appendOrder) add(p caller.WritePart, n int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := o.placeLocked(p)
	if at == len(o.written) {
		o.next, o.failed = p.Off+p.Len, time.Time{}
		if n < p.Len {
			o.failed = time.Now()
		}
	}
	p.Len = n
	if o.written = slices.Insert(o.written, at, p); len(o.written) > writtenMax {
		o.written = slices.Delete(o.written, 0, writtenMax/4)
	}
	o.news.Wake()
}
