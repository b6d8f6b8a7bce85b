package cli

import (
	"os"
	"os/signal"
	"syscall"
)

// BeginDaemon prepares the process of a master or a chunk server. main calls it first.
func BeginDaemon() {
	HideTokens()
	// Log rotation and a closed terminal send SIGHUP. With signal.Ignore, the programs of hooks would ignore it too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
}
