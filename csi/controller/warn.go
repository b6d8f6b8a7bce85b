package controller

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"dfs/csi/kube"
	"dfs/internal/wait"
)

const (
	warnAgain    = 10 * time.Minute // Kubernetes keeps an event for an hour
	warningsMax  = 1024             // that wait
	warningPause = 50 * time.Millisecond
)

// warner puts events on pods and claims. It holds up no caller, and repeats no event soon.
type warner struct {
	kube   *kube.Client
	logger *slog.Logger
	queue  chan warning

	mu   sync.Mutex
	said map[topic]time.Time // +checklocks:mu
}

type topic struct {
	about  kube.Reference
	reason string
}

type warning struct {
	topic
	message string
}

func newWarner(k *kube.Client, logger *slog.Logger) *warner {
	return &warner{kube: k, logger: logger, queue: make(chan warning, warningsMax), said: map[topic]time.Time{}}
}

// warn drops the event if too many wait. Callers repeat it for as long as it is true.
func (w *warner) warn(about kube.Reference, reason, message string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := topic{about, reason}
	if time.Since(w.said[t]) < warnAgain {
		return
	}
	select {
	case w.queue <- warning{t, message}:
		w.said[t] = time.Now()
	default:
	}
}

func (w *warner) run(ctx context.Context) {
	forget := time.NewTicker(warnAgain)
	defer forget.Stop()
	for wait.For(ctx, warningPause) {
		select {
		case <-ctx.Done():
		case e := <-w.queue:
			w.logger.Warn(e.message, "kind", e.about.Kind, "name", e.about.Key())
			if err := w.kube.Warn(ctx, e.about, e.reason, e.message); err != nil && ctx.Err() == nil {
				w.logger.Warn("Kubernetes takes no event", "err", err)
			}
		case <-forget.C:
			w.mu.Lock()
			maps.DeleteFunc(w.said, func(_ topic, at time.Time) bool { return time.Since(at) >= warnAgain })
			w.mu.Unlock()
		}
	}
}
