// Package supervisor makes mounts outlive the process that serves them.
package supervisor

import (
	"context"
	"errors"
	"log/slog"
)

// Keep keeps the mounts of hosts that connect to socket.
func Keep(context.Context, string, *slog.Logger) error { return errors.ErrUnsupported }
