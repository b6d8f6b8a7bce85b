package chunk

import (
	"sync/atomic"
	"time"

	"dfs"
)

// A disk fails its work if writes keep failing for refusingAfter, with no pause of refusalsApart. Writers soon avoid it, though.
// So a failure also counts if no write has succeeded since, for up to refusalLasts: repair tries again within that time.
const (
	refusingAfter = 5 * time.Second
	refusalsApart = 15 * time.Second
	refusalLasts  = 2 * time.Minute
)

// refusals notes the appends that a disk has failed. Its probe may succeed all the same, as under a limit on the size of files,
// without a free inode, or with bad sectors in its free space. Such a disk stays in use, since its other appends may be all that writers have.
type refusals struct {
	first, last atomic.Int64 // of the present series, in Unix nanoseconds
	latest      atomic.Bool  // no write has succeeded since
}

func (r *refusals) succeeded() {
	if r.latest.Load() {
		r.latest.Store(false)
	}
}

func (r *refusals) note(now time.Time) {
	if now.UnixNano()-r.last.Load() > int64(refusalsApart) {
		r.first.Store(now.UnixNano())
	}
	r.last.Store(now.UnixNano())
	r.latest.Store(true)
}

// within reports whether a write has failed in the last time.
func (r *refusals) within(d time.Duration) bool {
	return time.Duration(time.Now().UnixNano()-r.last.Load()).Abs() < d
}

// steady reports whether appends keep failing.
func (r *refusals) steady(now time.Time) bool {
	last := r.last.Load()
	age := time.Duration(now.UnixNano() - last).Abs()
	return last-r.first.Load() >= int64(refusingAfter) && age < refusalsApart || r.latest.Load() && age >= refusingAfter && age < refusalLasts
}

// appendFailed takes the error of the disk for an append.
func (v *volume) appendFailed(err error) {
	if v.suspectAfter(err); v.works() {
		v.refusals.note(time.Now())
	}
}

// refuses reports whether a disk with free space keeps failing writes.
func (v *volume) refuses(now time.Time) bool {
	if v.spare() < 2*dfs.RecordBytes { // the status calls it full
		v.refusals.last.Store(0)
	}
	return v.refusals.steady(now)
}
