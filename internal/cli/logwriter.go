package cli

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	logPatience   = time.Second // a caller waits so long for its line
	logBacklogMax = 1 << 20     // bytes
)

// LogWriter returns a writer for the lines of a daemon's log, which must never stop the daemon: the system disk can
// hang, and journald can stop reading. A line is normally written before Write returns, so that a crash loses none. If
// that takes too long, lines queue in memory until w has caught up. Those that do not fit are counted and dropped.
func LogWriter(w io.Writer) io.Writer { return &logWriter{w: w} }

type logWriter struct {
	w io.Writer

	mu       sync.Mutex
	backlog  []byte // +checklocks:mu
	dropped  int    // +checklocks:mu
	draining bool   // +checklocks:mu
}

func (l *logWriter) Write(line []byte) (int, error) {
	if !l.add(line) {
		return len(line), nil
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b := l.take(); len(b) > 0; b = l.take() {
			_, _ = l.w.Write(b) // there is no other place to report it
		}
	}()
	select {
	case <-done:
	case <-time.After(logPatience):
	}
	return len(line), nil
}

// add queues a line, and reports whether the caller has to start the draining.
func (l *logWriter) add(line []byte) (start bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.backlog) < logBacklogMax {
		l.backlog = append(l.backlog, line...)
	} else {
		l.dropped++
	}
	start, l.draining = !l.draining, true
	return start
}

// take empties the backlog. If there was none, the draining has ended.
func (l *logWriter) take() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.backlog
	if l.dropped > 0 {
		b = fmt.Appendf(b, "time=%s level=WARN msg=\"the log was blocked, and lacks some lines\" lines=%d\n", time.Now().Format(time.RFC3339), l.dropped)
	}
	l.backlog, l.dropped, l.draining = nil, 0, len(b) > 0
	return b
}
