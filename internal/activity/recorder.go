// Package activity records what a client does for programs: totals always, and details while an admin watches.
// See docs/internals/activity.md.
package activity

import (
	"context"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// keysMax bounds the rows and the names that a Recorder collects between two reports.
const keysMax = 16 << 10

// Operation is one request of the kernel, or one recall.
type Operation struct {
	Kind          string
	Ino           dfs.Ino // of the folder, if there is a name
	Name          string
	UID, PID      uint32
	AccessKey     string // on a gateway: the name of the key
	Read, Written int
	Began         time.Time
	Took          time.Duration
	Errno         dfs.Errno

	last    atomic.Int32 // the Party of the last wait, plus one
	waiting atomic.Bool
	waited  [parties]atomic.Int64
	limited atomic.Int64 // nanoseconds of waits for rate limits
	disk    Busy         // within the waits for chunk servers
}

// recall is the kind of an Operation that no program has asked for.
const recall = "recall"

// Recorder counts operations. The zero Recorder is ready.
type Recorder struct {
	operations, nanos, read, written, recalls, limited atomic.Uint64

	rowsMax, tracedMax atomic.Int64 // in a report; 0: no admin wants them

	mu      sync.Mutex
	rows    map[key]*metapb.Work
	traced  []*metapb.Activity_Operation
	leftOut uint64
	places  map[dfs.Ino]Place // learned since the last report
}

// Place is a name in a folder.
type Place struct {
	Folder dfs.Ino
	Name   string
}

// key is what a row counts.
type key struct {
	ino       dfs.Ino // 0: several
	folder    dfs.Ino // of those
	uid       int64   // -1: none
	accessKey string
}

// Want sets how much a report may have, and reports whether an admin watches.
func (r *Recorder) Want(rows, operations int) bool {
	r.rowsMax.Store(int64(min(rows, keysMax)))
	r.tracedMax.Store(int64(min(operations, keysMax)))
	return r.Watched()
}

// Watched reports whether an admin wants details.
func (r *Recorder) Watched() bool { return r.rowsMax.Load() > 0 || r.tracedMax.Load() > 0 }

// Total returns all work so far; nil when there was none.
func (r *Recorder) Total() *metapb.Work {
	if r.operations.Load() == 0 && r.recalls.Load() == 0 {
		return nil
	}
	return &metapb.Work{Operations: r.operations.Load(), Nanos: r.nanos.Load(), Read: r.read.Load(), Written: r.written.Load(), Recalls: r.recalls.Load(), LimitedNanos: r.limited.Load()}
}

// OperationKey finds the *Operation in a context. A context may answer it also while no admin traces.
type OperationKey struct{}

// Begin returns the context for an operation, by which Wait finds it.
func (r *Recorder) Begin(ctx context.Context, op *Operation) context.Context {
	if r.tracedMax.Load() == 0 {
		return ctx
	}
	return context.WithValue(ctx, OperationKey{}, op)
}

// End counts an operation of a program.
func (r *Recorder) End(op *Operation) {
	r.operations.Add(1)
	r.nanos.Add(uint64(op.Took))
	if op.Read > 0 || op.Written > 0 {
		r.read.Add(uint64(op.Read))
		r.written.Add(uint64(op.Written))
	}
	if r.Watched() {
		r.record(op, int64(op.UID), &metapb.Work{Operations: 1, Nanos: uint64(op.Took), Read: uint64(op.Read), Written: uint64(op.Written), LimitedNanos: uint64(op.limited.Load())})
	}
}

// Recalled counts a lease that the client has returned for another one. The caller has set Ino and Began.
func (r *Recorder) Recalled(op *Operation) {
	r.recalls.Add(1)
	if r.Watched() {
		op.Kind, op.Took = recall, time.Since(op.Began)
		r.record(op, -1, &metapb.Work{Recalls: 1})
	}
}

// Fetched counts bytes of a file that have come from chunk servers and from the disk cache. Read-ahead has no user.
func (r *Recorder) Fetched(ino dfs.Ino, servers, disk int) {
	if r.rowsMax.Load() == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.countLocked(key{ino: ino, uid: -1}, &metapb.Work{Fetched: uint64(servers), FromDisk: uint64(disk)})
}

// +checklocks:r.mu
func (r *Recorder) countLocked(k key, w *metapb.Work) {
	if r.rows == nil {
		r.rows = map[key]*metapb.Work{}
	}
	count(r.rows, k, w, keysMax)
}

// Named notes a name of an inode, which may be gone by the next report.
func (r *Recorder) Named(ino, folder dfs.Ino, name string) {
	if !r.Watched() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.places == nil {
		r.places = map[dfs.Ino]Place{}
	}
	if len(r.places) < keysMax {
		r.places[ino] = Place{folder, strings.Clone(name)}
	}
}

func (r *Recorder) record(op *Operation, uid int64, w *metapb.Work) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rowsMax.Load() > 0 {
		r.countLocked(key{ino: op.Ino, uid: uid, accessKey: op.AccessKey}, w)
	}
	switch most := r.tracedMax.Load(); {
	case most == 0:
	case int64(len(r.traced)) >= most:
		r.leftOut++
	default:
		place := &metapb.Place{Ino: uint64(op.Ino)}
		if op.Name != "" {
			place = &metapb.Place{Folder: uint64(op.Ino), Name: []byte(op.Name)}
		}
		r.traced = append(r.traced, &metapb.Activity_Operation{
			Name: op.Kind, Place: place, Uid: userOf(uid), Pid: op.PID, AccessKey: op.AccessKey, BeganNanos: op.Began.UnixNano(), Nanos: int64(op.Took),
			LeaderNanos: op.waited[Leader].Load(), ChunkNanos: op.waited[Chunks].Load(), KernelNanos: op.waited[Kernel].Load(), LimitedNanos: op.limited.Load(),
			DiskNanos: min(int64(op.disk.Total()), op.waited[Chunks].Load()), Bytes: uint64(op.Read + op.Written), Errno: uint32(op.Errno),
		})
	}
}

func userOf(uid int64) *uint32 {
	if uid < 0 || uid == math.MaxUint32 { // the kernel has not named the user
		return nil
	}
	return new(uint32(uid))
}

// count adds work to a row. Beyond most rows it goes to the row of its user, and beyond twice as many to one last row.
func count(rows map[key]*metapb.Work, k key, w *metapb.Work, most int) {
	if rows[k] == nil && len(rows) >= most {
		k = key{uid: k.uid, accessKey: k.accessKey}
	}
	if rows[k] == nil && len(rows) >= 2*most {
		k = key{uid: -1}
	}
	sum := rows[k]
	if sum == nil {
		rows[k] = w
		return
	}
	sum.Operations += w.Operations
	sum.Nanos += w.Nanos
	sum.Read += w.Read
	sum.Written += w.Written
	sum.Recalls += w.Recalls
	sum.Fetched += w.Fetched
	sum.FromDisk += w.FromDisk
	sum.LimitedNanos += w.LimitedNanos
}
