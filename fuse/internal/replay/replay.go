package replay

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/internal/wait"
)

// Mount is what a replay needs of the mount.
type Mount interface {
	// Handle returns the kernel's name of an inode.
	Handle(ino dfs.Ino) (node uint64, generation uint32)
	// HasFolder reports whether an inode is a folder that the kernel knows, also from an earlier process.
	HasFolder(ino dfs.Ino) bool
	// Attributes answers a GETATTR or a SETATTR with the true attributes, and changes nothing. It fails after patience.
	Attributes(h *gofuse.InHeader, out *gofuse.AttrOut, patience time.Duration) bool
	// Expire makes the kernel ask for a name before it uses it again.
	Expire(ctx context.Context, folder dfs.Ino, name string)
	// Complain logs a failure, unless it has just logged one.
	Complain(err error)
}

// State outlives the process of a mount.
type State interface {
	// Child returns the thread whose calls are replays; zero: there is none.
	Child() caller.Thread
	SetChild(caller.Thread)
	// Cursor returns the place after the last event that was replayed; empty: it is unknown.
	Cursor() client.Cursor
	SetCursor(client.Cursor)
}

// Config says what to replay where.
type Config struct {
	Mount      Mount
	State      State
	FS         *client.FS
	Cred       dfs.Cred // which reads the feed
	Root       dfs.Ino
	Mountpoint string
	Folders    []string // clean paths from the root, such as "inbox" or "."; none: it only screens

	Again   bool               // an earlier process has served the mount, so the kernel has names that this one has not given
	Earlier []dfs.SessionID    // of such processes
	Knows   func(dfs.Ino) bool // reports whether the kernel has got an inode from this process, and not forgotten it
}

// Replayer replays the changes below some folders. A mount without such folders has one too, because the child of an earlier
// process may still be in a call. All methods but Prepare and Screen also work on nil.
type Replayer struct {
	cfg   Config
	names *names // nil without folders
	gate  gate

	child  atomic.Pointer[caller.Thread] // as in State; nil: none
	script atomic.Pointer[script]        // nil: the child has no order

	// Only the goroutine of follow uses these.
	process    *process // nil: there is none
	folder     dfs.Ino  // which the child has open; 0: none
	generation uint32   // of the last throwaway node

	running wait.Group

	mu     sync.Mutex
	stop   context.CancelFunc
	inside bool      // the child may be in the mount
	paused time.Time // until then
	left   wait.News
}

// New returns a replayer that only screens, until Start.
func New(cfg Config) *Replayer {
	// The kernel may still have throwaway nodes of an earlier process, whose generations must not come again soon.
	r := &Replayer{cfg: cfg, generation: uint32(time.Now().UnixMicro()), stop: func() {}}
	if len(cfg.Folders) > 0 {
		r.names = newNames(cfg.Knows)
	}
	if child := cfg.State.Child(); child != (caller.Thread{}) {
		r.child.Store(&child)
	}
	return r
}

// Start begins to replay, until ctx ends or Stop. The mount must serve by now.
func (r *Replayer) Start(ctx context.Context) {
	if r == nil || r.names == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() == nil { // else Stop may have returned
		ctx, r.stop = context.WithCancel(ctx)
		r.running.Go(func() { r.follow(ctx) })
	}
}

// Stop ends the replays. If the mount still serves, the child ends too. Else the next process refuses its last call.
func (r *Replayer) Stop() {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	r.running.Wait()
}

// pauseFor is time enough for an unmount.
const pauseFor = 2 * time.Second

// Pause takes the child out of the mount for a while, because an unmount would fail with EBUSY. No event is lost.
func (r *Replayer) Pause() {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.paused) > pauseFor/2 { // any user can ask for a pause, and must not stop the events for good
		r.paused = time.Now().Add(2 * pauseFor)
	}
	r.left.Until(&r.mu, min(pauseFor, time.Until(r.paused)), func() bool { return !r.inside })
}

// setInside notes whether the child is to be in the mount. During a pause it may not, and the result is the rest of that pause.
func (r *Replayer) setInside(inside bool) (rest time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rest = max(0, time.Until(r.paused)); rest == 0 || !inside {
		r.inside = inside
		r.left.Wake()
	}
	return rest
}
