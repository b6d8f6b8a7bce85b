package clock

import (
	"sync/atomic"
	"time"
)

// drift is how far the wall clock may move against Go's own before Cheap asks the kernel again.
const drift = int64(time.Millisecond)

// Cheap returns Boot without a system call for each reading. Go's own clock stands still while the machine sleeps,
// and the wall clock does not. So Go's own is enough as long as both move alike. It does not work in virtual time.
func Cheap() Clock {
	start := time.Now()
	return follow(Boot, func() (own, wall int64) {
		now := time.Now()
		return int64(now.Sub(start)), now.UnixNano()
	})
}

// follow is Cheap for any clocks.
func follow(boot Clock, read func() (own, wall int64)) Clock {
	type offsets struct{ boot, wall int64 } // from Go's own clock
	var known atomic.Pointer[offsets]
	return func() int64 {
		for {
			own, wall := read()
			last := known.Load()
			if last != nil && max(wall-own-last.wall, last.wall-wall+own) < drift {
				return own + last.boot
			}
			next := &offsets{boot() - own, wall - own}
			if again, _ := read(); again-own > drift {
				continue // the thread had no processor in between
			}
			if last != nil {
				next.boot = max(next.boot, last.boot) // a Clock never goes back
			}
			known.CompareAndSwap(last, next)
		}
	}
}
