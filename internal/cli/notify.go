package cli

import (
	"errors"
	"log/slog"
	"net"
	"os"
)

// NotifyReady tells systemd that a daemon listens, if systemd has started it: see sd_notify(3). A daemon is ready without
// its cluster, so that no boot waits for another machine.
func NotifyReady(logger *slog.Logger) {
	const variable = "NOTIFY_SOCKET"
	name := os.Getenv(variable)
	if name == "" {
		return
	}
	os.Unsetenv(variable) // a hook is no daemon
	conn, err := net.Dial("unixgram", name)
	if err == nil {
		_, err = conn.Write([]byte("READY=1"))
		err = errors.Join(err, conn.Close())
	}
	if err != nil {
		logger.Warn("cannot tell systemd that the daemon is ready", "err", err)
	}
}
