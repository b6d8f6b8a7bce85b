package fuse

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/device"
	"dfs/internal/activity"
	"dfs/internal/receipt"
	"dfs/internal/wait"
)

const signalPoll = 50 * time.Millisecond // the kernel reports only the first signal

// request is the context of one kernel request. It ends with the request, or when a signal ends it.
type request struct {
	wait.Lazy
	fs          *fileSystem
	kind        op
	op          *opMetrics
	interrupt   <-chan struct{}                 // closed by go-fuse on FUSE_INTERRUPT
	changes     bool                            // something may be unwritten after it
	folder      dfs.Ino                         // whose names it changes; 0: none
	node        uint64                          // that the request is about
	target      entry                           // of a rename
	linked      uint64                          // the node that gets another name
	binds       bool                            // it makes a socket, and bind(2) is not repeated after ESTALE
	yielded     bool                            // see package yield
	pid         uint32                          // the calling thread; 0 when it is in another pid namespace
	uid         uint32                          // of the caller, or caller.NoID
	unique      uint64                          // the kernel's number
	receipt     atomic.Pointer[receipt.Receipt] // see Value
	premises    premises
	facts       activity.Operation
	watch       sync.Once
	interrupted atomic.Bool
}

// begin starts a request. The caller must end it.
func (fs *fileSystem) begin(op op, cancel <-chan struct{}, h *gofuse.InHeader) *request {
	device.UnmaskRoot(h)
	if op != opRead && op != opWrite { // the thread may have sent these earlier, without waiting
		fs.replies.Remove(h.Pid)
		fs.kernel.resizers.Remove(h.Pid)
	}
	if op == opSetAttr || op == opFallocate { // these too ask for the capability first
		call, _ := fs.views.LatestWriteCall(fs.ino(h.NodeId))
		fs.views.EndWriteCall(fs.ino(h.NodeId), call)
	}
	if op != opLookup {
		// A walk through a stand-in asks for its permissions, and the folders below need stand-ins in the same attempt.
		if !isStandIn(h.NodeId) || op != opGetAttr && op != opGetXattr {
			fs.moved.endRun(h.Pid)
		}
		fs.last.end(h.Pid)
	}
	r := &request{fs: fs, kind: op, node: h.NodeId, op: &fs.metrics[op], interrupt: cancel, changes: changes[op], pid: h.Pid, uid: h.Uid, unique: h.Unique &^ device.Resent}
	if changesNames[op] {
		r.folder = fs.ino(h.NodeId)
	}
	r.facts = activity.Operation{Kind: r.op.name, Ino: fs.ino(h.NodeId), UID: h.Uid, PID: h.Pid, Began: time.Now()}
	if h.Uid == caller.NoID && fs.client.Activity().Watched() {
		r.facts.UID = fs.callers.RecentUserOf(h.Pid)
	}
	r.Begin(fs.client.Activity().Begin(fs.base, &r.facts))
	if walks[op] {
		r.awaitRetry()
	}
	r.awaitRate()
	return r
}

// end counts the reply, and frees the request's context.
func (r *request) end(status *gofuse.Status) {
	r.noteRetry(status)
	if r.folder != 0 && *status == gofuse.OK {
		r.fs.folderChanged(r.folder, r.pid)
	}
	if r.changes && *status == gofuse.OK {
		r.fs.guard()
	}
	r.Cancel()
	r.facts.Took, r.facts.Errno = time.Since(r.facts.Began), dfs.Errno(*status)
	if r.op != &r.fs.metrics[opRead] && r.op != &r.fs.metrics[opWrite] { // no thread need wait for those
		r.fs.views.Answered(r.pid, r.facts.Began.Add(r.facts.Took))
	}
	r.op.observe(r.facts.Took, *status)
	r.fs.client.Activity().End(&r.facts)
}

// Done starts to watch for signals, because the caller is about to wait. Requests that are answered
// from memory do not get here.
func (r *request) Done() <-chan struct{} {
	r.watch.Do(func() {
		if r.Err() == nil {
			r.fs.readers.Waits()
			r.fs.waiting.add(r)
		}
	})
	return r.Lazy.Done()
}

// waitingRequests is the requests that have just begun to wait. Most end before a goroutine for each would pay.
type waitingRequests struct {
	mu     sync.Mutex
	recent []*request
	timers wait.Group // and the goroutines that they start
}

// unwatchedMax is how long a request may wait before a goroutine watches for its signals.
const unwatchedMax = 10 * time.Millisecond

func (w *waitingRequests) add(r *request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.recent = append(w.recent, r); len(w.recent) == 1 {
		w.timers.Add(1)
		time.AfterFunc(unwatchedMax, w.watch)
	}
}

func (w *waitingRequests) watch() {
	defer w.timers.Done()
	w.mu.Lock()
	recent := w.recent
	w.recent = nil
	w.mu.Unlock()
	for _, r := range recent {
		if r.Err() == nil {
			w.timers.Go(r.watchSignals)
		}
	}
}

func (r *request) watchSignals() {
	var look <-chan time.Time
	if r.op == &r.fs.metrics[opFlush] {
		ticker := time.NewTicker(signalPoll)
		defer ticker.Stop()
		look = ticker.C
	}
	for asked := false; !asked; {
		select {
		case <-r.Lazy.Done():
			return
		case <-r.interrupt:
			asked = true
		case <-look:
			// A program that ends closes its files, and may have caught the signal that made it
			// end. So does the child of a program before it runs another one, with the files that it
			// has inherited. No program reads what close(2) returns then, and the parent waits. While the
			// leader does not answer, no other mount sees the file.
			if r.fs.client.Silent() && caller.WithoutProgram(r.pid) {
				r.interrupted.Store(true)
				r.Cancel()
				return
			}
		}
	}
	since := time.Now()
	ticker := time.NewTicker(signalPoll)
	defer ticker.Stop()
	for {
		if time.Since(since) >= caller.GraceAfterSignal(r.pid) {
			r.interrupted.Store(true)
			r.Cancel()
			return
		}
		select {
		case <-r.Lazy.Done():
			return
		case <-ticker.C:
		}
	}
}

// status returns the errno for an error of the client: a verdict as it is, and for a failure the
// one that POSIX has for it.
func (r *request) status(err error) gofuse.Status {
	if err == nil {
		return gofuse.OK
	}
	if errno, is := errors.AsType[dfs.Errno](err); is {
		return gofuse.Status(errno)
	}
	if client.IsRevoked(err) {
		r.fs.complain(r.op.name, "EACCES", err)
		return gofuse.EACCES
	}
	if r.interrupted.Load() || r.fs.base.Err() != nil {
		return gofuse.EINTR
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		r.fs.complain(r.op.name, "ETIMEDOUT", err, "inode", r.facts.Ino, "waited_for", r.facts.LastWait())
		return gofuse.Status(syscall.ETIMEDOUT)
	}
	if errors.Is(err, context.Canceled) {
		return gofuse.EINTR
	}
	r.fs.complain(r.op.name, "EIO", err)
	return gofuse.EIO
}

// cred returns the credentials of the program. The kernel has checked its permissions
// (default_permissions). If the request names no user, it is nobody's: see callers.
func (fs *fileSystem) cred(h *gofuse.InHeader) dfs.Cred {
	if h.Uid == caller.NoID {
		return dfs.Cred{UID: dfs.Nobody, GID: dfs.Nobody, Checked: fs.restrict&dfs.SquashRoot == 0}
	}
	return fs.restrict.Squash(dfs.Cred{UID: h.Uid, GID: h.Gid, Checked: true})
}

// permitted is cred with root in place of an unknown user, for requests that the kernel has checked wholly. It lets only root
// at trusted attributes. And where the masters would clear set-id bits of an open file, the mount does that: see killSetID.
func (fs *fileSystem) permitted(h *gofuse.InHeader) dfs.Cred {
	c := fs.cred(h)
	if h.Uid == caller.NoID && c.Checked {
		c.UID = 0
	}
	return c
}

// remover is cred for a request that removes a name. The trash notes the user, and only root may remove a snapshot.
// The user who removes a folder also tells whether an mv of it has succeeded, which closes its old versions.
func (fs *fileSystem) remover(h *gofuse.InHeader) dfs.Cred {
	c := fs.cred(h)
	switch {
	case h.Uid != caller.NoID || !c.Checked:
	case fs.ino(h.NodeId).IsHidden():
		c.UID = fs.callers.RightsOf(h.Pid).UID
	case fs.client.Rules()&dfs.RuleTrash != 0, h.Opcode == device.CodeRmdir:
		c.UID = fs.callers.UserOf(h.Pid)
	default:
		return fs.author(h)
	}
	return c
}

// author is cred with the user that the change feed names, where the kernel names none. It decides no right.
func (fs *fileSystem) author(h *gofuse.InHeader) dfs.Cred {
	c := fs.cred(h)
	if h.Uid == caller.NoID && c.Checked {
		c.UID = fs.callers.RecentUserOf(h.Pid)
	}
	return c
}

// callerOf returns the program with its groups, which no request names.
func (fs *fileSystem) callerOf(h *gofuse.InHeader) dfs.Cred {
	c := fs.callers.RightsOf(h.Pid)
	if h.Uid != caller.NoID {
		c.UID, c.GID = h.Uid, h.Gid
	}
	return c
}

// maker is cred for a request that makes an inode. The kernel does not apply the umask, because a
// default ACL may replace it (FUSE_DONT_MASK).
func (fs *fileSystem) maker(h *gofuse.InHeader, umask uint32) dfs.Cred {
	c := fs.cred(h)
	c.Umask = umask
	return c
}
