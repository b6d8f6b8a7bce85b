package client

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client/journal"
	"dfs/internal/activity"
	"dfs/internal/clock"
)

// life is what all parts of one client share.
type life struct {
	ctx    context.Context // ends when the client stops
	cancel context.CancelFunc
	wg     sync.WaitGroup // the client waits for these goroutines when it stops

	logger    *slog.Logger
	clock     clock.Clock      // for leases
	now       func() time.Time // the wall clock
	opTimeout time.Duration
	activity  activity.Recorder
	journal   *journal.Journal // nil: none
	journaled atomic.Bool      // the journal is this client's, and no longer that of the last process
}
