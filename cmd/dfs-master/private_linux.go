package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// keepPrivate closes /proc/PID of this process to other processes of its user. The chunk server of the packages is such a
// process, and its unit hides the master's folder only from its own view.
func keepPrivate() {
	if os.Geteuid() != 0 {
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // it fails only for another value
	}
}
