package drives

import (
	"cmp"
	"slices"
	"time"
)

// Model is a kind of drive.
type Model struct {
	Rate int64 // bytes a second
	Seek time.Duration
}

// Transfer returns how long so many bytes take without a seek.
func (m Model) Transfer(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / float64(m.Rate) * float64(time.Second))
}

// wakeUp is how long an idle drive gathers requests. Without it, the order of goroutines would decide the first seek.
const wakeUp = 10 * time.Microsecond

// drive serves one request at a time, in ascending order of their places.
type drive struct {
	Model
	machine *Machine

	queue []request
	busy  bool
	head  int64
}

type request struct {
	at, bytes int64
	done      chan struct{}
}

// submit returns a channel that is closed when the request has been served. The caller has the lock.
func (d *drive) submit(at, bytes int64) chan struct{} {
	r := request{at, bytes, make(chan struct{})}
	if d.queue = append(d.queue, r); !d.busy {
		d.busy = true
		time.AfterFunc(wakeUp, func() { d.serve() })
	}
	return r.done
}

func (d *drive) serve() {
	d.machine.mu.Lock()
	defer d.machine.mu.Unlock()
	if d.busy = len(d.queue) > 0; !d.busy {
		return
	}
	head := d.head
	slices.SortStableFunc(d.queue, func(a, b request) int { return cmp.Compare(uint64(a.at-head), uint64(b.at-head)) })
	r, seek := d.queue[0], d.Seek
	if r.at >= head {
		seek = min(seek, d.Transfer(r.at-head))
	}
	d.queue, d.head = d.queue[1:], r.at+r.bytes
	time.AfterFunc(seek+d.Transfer(r.bytes), func() {
		close(r.done)
		d.serve()
	})
}
