package lifecycle

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/clock"
	"dfs/internal/protocol/allowance"
	"dfs/internal/wait"
)

// Life is what all parts of one client share.
type Life struct {
	Ctx    context.Context // ends when the client stops
	Cancel context.CancelFunc
	Tasks  wait.Group // the client waits for these goroutines when it stops

	Logger    *slog.Logger
	Clock     clock.Clock      // for leases
	Now       func() time.Time // the wall clock
	OpTimeout time.Duration
	Activity  activity.Recorder
	Rates     allowance.Meter
	Journal   atomic.Pointer[journal.Journal] // nil: none, or none yet: a mount brings its own
	Journaled atomic.Bool                     // the journal is this client's, and no longer that of the last process
}

// Sleep waits for d, or until Close.
func (lf *Life) Sleep(d time.Duration) { wait.For(lf.Ctx, d) }

// Bound limits an operation to Config.OpTimeout.
func (lf *Life) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return wait.Bound(ctx, lf.OpTimeout)
}
