package server

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// This file takes what clients report of their programs. See docs/internals/activity.md.

// Bounds of watching. All sessions share the first two, which are for a second.
const (
	watchRows       = 16 << 10
	watchOperations = 32 << 10
	sessionRows     = 512
	sessionTraced   = 8 << 10
	sessionLeast    = 8
	watchersMax     = 16
	watchQueueBytes = 8 << 20 // of reports that wait for a slow admin
	watchQueue      = 4096
)

// watchers has the admins that watch.
type watchers struct {
	mu   sync.Mutex
	list []*watcher
}

// watcher is one call of Watch.
type watcher struct {
	req     *adminpb.WatchRequest
	reports chan *metapb.Activity
	bytes   atomic.Int64  // of these
	leftOut atomic.Uint64 // operations of the reports that had no room
}

func (w *watcher) watches(id dfs.SessionID) bool {
	return len(w.req.Sessions) == 0 || slices.Contains(w.req.Sessions, uint64(id))
}

func (ws *watchers) add(req *adminpb.WatchRequest) (*watcher, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(ws.list) == watchersMax {
		return nil, status.Errorf(codes.FailedPrecondition, "%d admins watch already: end a 'dfs top' or a 'dfs trace'", watchersMax)
	}
	w := &watcher{req: req, reports: make(chan *metapb.Activity, watchQueue)}
	ws.list = append(ws.list, w)
	return w, nil
}

func (ws *watchers) remove(w *watcher) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.list = slices.DeleteFunc(ws.list, func(x *watcher) bool { return x == w })
}

// of lists the watchers of a session.
func (ws *watchers) of(id dfs.SessionID) []*watcher {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(ws.list), func(w *watcher) bool { return !w.watches(id) })
}

// wanted returns how much a session may report in a second.
func (ws *watchers) wanted(id dfs.SessionID, sessions func() int) (rows, operations uint32) {
	for _, w := range ws.of(id) {
		n := len(w.req.Sessions)
		if n == 0 {
			n = max(sessions(), 1)
		}
		if w.req.Operations {
			operations = max(operations, uint32(min(watchOperations/n, sessionTraced)), sessionLeast)
		} else {
			rows = max(rows, uint32(min(watchRows/n, sessionRows)), sessionLeast)
		}
	}
	return rows, operations
}

// ReportActivity passes a report on to the admins that watch. It waits for none.
func (s *Server) ReportActivity(_ context.Context, report *metapb.Activity) (*metapb.ReportActivityReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if len(report.Rows) > sessionRows+1 || len(report.Operations) > sessionTraced {
		return nil, status.Error(codes.InvalidArgument, "the report has more than the leader has asked for")
	}
	size := int64(proto.Size(report))
	for _, w := range l.watchers.of(dfs.SessionID(report.Session)) {
		if w.bytes.Add(size) <= watchQueueBytes {
			select {
			case w.reports <- report:
				continue
			default:
			}
		}
		w.bytes.Add(-size)
		w.leftOut.Add(uint64(len(report.Operations)) + report.LeftOut)
	}
	return &metapb.ReportActivityReply{}, nil
}

// noteWork adds what a session has done since its last heartbeat. The first heartbeat is only the base, because the last
// leader may have counted that work.
func (l *leadership) noteWork(id dfs.SessionID, now *metapb.Work) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.open[id]
	if f == nil {
		return
	}
	if now == nil {
		now = &metapb.Work{}
	}
	if last := f.work; last != nil && now.Operations >= last.Operations {
		l.work.Operations += now.Operations - last.Operations
		l.work.Nanos += now.Nanos - min(last.Nanos, now.Nanos)
		l.work.Read += now.Read - min(last.Read, now.Read)
		l.work.Written += now.Written - min(last.Written, now.Written)
		l.work.Recalls += now.Recalls - min(last.Recalls, now.Recalls)
	}
	f.work = now
}

func (l *leadership) addWork(out *adminpb.StatusReply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out.Work = proto.CloneOf(&l.work)
	for _, x := range out.Sessions {
		if f := l.open[dfs.SessionID(x.Id)]; f != nil {
			x.Work = workForAdmin(f.work)
		}
	}
}

func workForAdmin(w *metapb.Work) *adminpb.Work {
	return &adminpb.Work{Operations: w.GetOperations(), Nanos: w.GetNanos(), Read: w.GetRead(), Written: w.GetWritten(), Recalls: w.GetRecalls(), Fetched: w.GetFetched(), FromDisk: w.GetFromDisk(), LimitedNanos: w.GetLimitedNanos()}
}
