package rpc

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/connectivity"

	"dfs/auth"
	"dfs/proto/metapb"
)

// A program that rests has one line to the leader, and no other connection to a master. A connection of gRPC would
// cost each master several goroutines, buffers and pings.

// restCalls are the methods that a resting program calls.
var restCalls = map[string]bool{
	metapb.Meta_Heartbeat_FullMethodName: true,
	metapb.Cluster_Hello_FullMethodName:  true,
}

// restListEvery is listEvery of a resting program.
const restListEvery = time.Minute

// Rest closes the connections to masters that no call uses, but for one line to the leader. Until Wake, heartbeats go by
// that line. Other calls connect again. So call it after each heartbeat.
func (m *Masters) Rest() {
	m.pool.resting.Store(true)
	m.mu.Lock()
	leader, due := m.leader, time.Since(m.listed) > restListEvery
	if due {
		m.listed = time.Now()
	}
	m.mu.Unlock()
	if due && leader != "" {
		m.list(leader) // not beside a heartbeat, which would take a second line
	}
	m.pool.shed(leader)
}

// Wake ends Rest.
func (m *Masters) Wake() { m.pool.resting.Store(false) }

// shed retires the connections to masters. That to the leader stays if it is only one line.
func (p *Pool) shed(leader string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for t, c := range p.conns {
		if t.role == auth.Master && c.calls.Load() == 0 && (t.addr != leader || c.conn.GetState() != connectivity.Idle || c.lines.count() > 1) {
			delete(p.conns, t)
			c.used = time.Now()
			p.spare = append(p.spare, c) // a caller may just have got it
		}
	}
}

func (ls *lines) count() int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.open
}

// takeOrConnect is take for a caller that waits for a line. It returns none if the server has no lines.
func (ls *lines) takeOrConnect(ctx context.Context) (*line, error) {
	ls.mu.Lock()
	l := ls.popLocked()
	ls.mu.Unlock()
	if l != nil {
		return l, nil
	}
	l, err := ls.connect(ctx)
	if errors.Is(err, errNoLines) {
		return nil, nil
	}
	if err != nil {
		return nil, Unavailable("connect to %s: %v", ls.addr, err)
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.open++
	return l, nil
}

// lineReaders has the buffers of lines that doze.
var lineReaders = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, lineBuffer) }}

// dozeBytes is enough for a whole heartbeat.
const dozeBytes = 512

// doze waits for the next call without the line's buffer.
func (l *line) doze() error {
	if l.in.Buffered() > 0 {
		return nil
	}
	l.in.Reset(nil)
	lineReaders.Put(l.in)
	l.in = nil
	first := make([]byte, dozeBytes)
	n, err := l.conn.Read(first)
	if n == 0 && err != nil {
		return err
	}
	l.in = lineReaders.Get().(*bufio.Reader)
	l.in.Reset(&woken{first[:n], l.from})
	return nil
}

// woken reads the bytes that have ended a doze, and then the rest.
type woken struct {
	first []byte
	rest  io.Reader
}

func (w *woken) Read(p []byte) (int, error) {
	if len(w.first) == 0 {
		return w.rest.Read(p)
	}
	n := copy(p, w.first)
	w.first = w.first[n:]
	return n, nil
}
