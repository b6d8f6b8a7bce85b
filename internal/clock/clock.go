// Package clock has the clock that measures leases.
package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Clock returns nanoseconds since some moment. It must never go back, and must go on while the machine
// sleeps. A client that was suspended then sees that its leases have expired.
type Clock func() int64

// Boot returns the time since the machine was started. It stands still while a hypervisor pauses the
// machine. The client then learns from the leader's next reply that it has missed something (client/lease.go).
func Boot() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return time.Now().UnixNano() // for a kernel without this clock
	}
	return ts.Nano()
}
