package chunk

import (
	"sync/atomic"
	"time"
)

// A disk fails its work if appends keep failing for refusingAfter, with no pause of refusalsApart.
const (
	refusingAfter = 5 * time.Second
	refusalsApart = 15 * time.Second
)

// refusals notes the appends that a disk has failed. Its probe may succeed all the same, as under a limit on the size of files
// or with bad sectors in its free space. Such a disk stays in use, since its other appends may be all that writers have.
type refusals struct{ first, last atomic.Int64 } // of the present series, in Unix nanoseconds

func (r *refusals) note(now time.Time) {
	if now.UnixNano()-r.last.Load() > int64(refusalsApart) {
		r.first.Store(now.UnixNano())
	}
	r.last.Store(now.UnixNano())
}

// steady reports whether appends keep failing.
func (r *refusals) steady(now time.Time) bool {
	last := r.last.Load()
	return last-r.first.Load() >= int64(refusingAfter) && time.Duration(now.UnixNano()-last).Abs() < refusalsApart
}

// appendFailed takes the error of the disk for an append.
func (v *volume) appendFailed(err error) {
	if v.suspectAfter(err); !isNoSpace(err) && v.works() {
		v.refusals.note(time.Now())
	}
}
