package fuse

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/device"
	"dfs/fuse/internal/lookups"
	"dfs/fuse/internal/replywatch"
	"dfs/fuse/internal/view"
	"dfs/internal/wait"
)

// complainEvery is the time between two logs of the same kind of failure: when the cluster does not
// answer, each request of each program fails.
const complainEvery = 10 * time.Second

// fileSystem replies to the kernel's requests.
type fileSystem struct {
	gofuse.RawFileSystem // ENOSYS to all other requests

	client   *client.FS
	root     dfs.Ino
	restrict dfs.Restrictions
	logger   *slog.Logger

	showsSetID  bool // of files in snapshots: see unveil
	strictClose bool // see Config.StrictClose

	// For a mount with sync or dirsync.
	dirSync   bool   // changes of names are durable before the reply
	attrSync  bool   // so are changes of attributes
	openFlags uint32 // O_DSYNC: so are writes past the page cache; the kernel takes care of all others
	metrics   *[opCount]opMetrics
	crowd     *Crowd
	oldKernel bool // see Config.OldKernel

	base     context.Context // ends when the mount is gone
	stop     context.CancelFunc
	watchers wait.Group // goroutines that end with base
	waiting  waitingRequests
	readers  device.Readers // unused while go-fuse reads the requests

	mu         sync.RWMutex
	nextHandle uint64
	files      map[uint64]*fileHandle
	openedBy   map[uint64]uint64 // handles from earlier processes, by the request that opened them

	known    lastKnown
	hold     umountHold
	views    view.Table
	kernel   kernelCache
	listings listings
	state    *TakeoverState // nil: the mount ends with the process
	cleaning wait.Kick      // wakes cleanLoop
	notify   func(ctx context.Context, msg []byte)

	notifyMax int // most bytes of a message for notify; 0: one notification of up to 256 bytes

	lookups  lookups.Table
	replies  replywatch.Set
	folders  view.Folders
	places   places
	moved    movedFolders
	failed   failedLookups
	last     lastLookups
	callers  caller.Finder
	orders   orders
	pushes   pushes
	unopened unopened
	yielding atomic.Bool // no further write may begin

	complainMu sync.Mutex
	complained map[string]time.Time // by operation
}

func newFileSystem(ctx context.Context, cfg Config, root dfs.Attr) *fileSystem {
	fs := &fileSystem{
		RawFileSystem: gofuse.NewDefaultRawFileSystem(),
		client:        cfg.FS,
		root:          cfg.Root,
		restrict:      cfg.Restrict,
		logger:        cfg.Logger.With("mountpoint", cfg.Mountpoint),
		crowd:         cfg.Crowd,
		strictClose:   cfg.StrictClose,
		oldKernel:     cfg.OldKernel,
		cleaning:      wait.NewKick(),
		files:         map[uint64]*fileHandle{},
		listings:      listings{of: map[dfs.Ino]*listing{}},
		openedBy:      map[uint64]uint64{},
		state:         cfg.State,
		notify:        cfg.Notify,
		notifyMax:     cfg.NotifyMax,
		complained:    map[string]time.Time{},
		known:         lastKnown{root: root},
	}
	if cfg.Crowd != nil {
		fs.metrics = cfg.Crowd.metrics
	} else {
		fs.metrics = newMetrics(cfg.Registerer)
	}
	flags, _ := cfg.flags()
	fs.showsSetID = flags&unix.MS_NOSUID != 0 || cfg.Root.InSnapshot()
	// OPEN keeps an old set-id program from running, and lets the leader check a squashed root.
	fs.unopened.on = cfg.Root.InSnapshot() && cfg.ReadOnly && flags&unix.MS_NOSUID != 0 && cfg.Restrict&dfs.SquashRoot == 0
	fs.dirSync = flags&(unix.MS_SYNCHRONOUS|unix.MS_DIRSYNC) != 0
	if fs.attrSync = flags&unix.MS_SYNCHRONOUS != 0; fs.attrSync {
		fs.openFlags = unix.O_DSYNC
	}
	fs.views.Mounted(fs.root)
	fs.kernel.drops = make(chan struct{}, dropsMax)
	// The mount outlives the call that made it; close ends it.
	fs.base, fs.stop = context.WithCancel(context.WithoutCancel(ctx))
	if fs.state != nil {
		fs.nextHandle = fs.state.firstHandle()
		fs.watchers.Go(fs.cleanLoop)
	}
	return fs
}

// close closes what the kernel has left open: it sends no RELEASE for the files of an aborted
// connection.
func (fs *fileSystem) close() {
	fs.stop()
	fs.kernel.replays.Stop()
	fs.watchers.Wait()
	fs.waiting.timers.Wait()
	if fs.readers.HasLeft() {
		return // the files stay open, and the client has stopped
	}
	fs.unopened.trim(0)
	fs.mu.Lock()
	files := fs.files
	fs.files = map[uint64]*fileHandle{}
	fs.mu.Unlock()
	for _, f := range files {
		f.Abandon()
	}
}

func (fs *fileSystem) String() string { return "dfs" }

// ino returns the inode that the kernel means.
func (fs *fileSystem) ino(node uint64) dfs.Ino {
	if node == gofuse.FUSE_ROOT_ID {
		return fs.root
	}
	if !isAlias(node) {
		return dfs.Ino(node)
	}
	if isRoute(node) {
		return route(node).ino()
	}
	return dfs.Ino(node & (1<<standInShift - 1))
}

// node returns the kernel's name of an inode.
func (fs *fileSystem) node(ino dfs.Ino) uint64 {
	if ino == fs.root {
		return gofuse.FUSE_ROOT_ID
	}
	return uint64(ino)
}

// fileHandle is an open file.
type fileHandle struct {
	*client.File
	direct   bool // opened with O_DIRECT: the kernel keeps no pages of its writes, whatever fcntl(2) says later
	walIndex bool
	harmless atomic.Bool // the file has no setgid bit; see killSetgidOnce
	slot     int         // in the takeover state; -1: none

	dirtyMu    sync.Mutex
	dirty      bool  // as the takeover state says
	unreported bool  // an earlier process has lost bytes, and no program has learnt of it
	unheard    error // see closeError

	calls     caller.WriteCalls
	appends   appendOrder
	rollbacks caller.Rollbacks
}

// newHandle returns the handle of a file with the flags of its open.
func (fs *fileSystem) newHandle(f *client.File, flags uint32) *fileHandle {
	h := &fileHandle{File: f, direct: flags&unix.O_DIRECT != 0, slot: -1}
	h.calls.Closed = &fs.yielding
	h.calls.Probe = func() { fs.passLock(fs.base, fs.node(f.Ino())) }
	return h
}

func (fs *fileSystem) addFile(f *client.File, in *gofuse.InHeader, flags uint32) uint64 {
	h := fs.newHandle(f, flags)
	if h.walIndex = fs.lookups.Of(f.Ino()).WALIndex(); h.walIndex {
		flags |= flagWALIndex
	}
	fs.mu.Lock()
	fs.nextHandle++
	handle := fs.nextHandle
	f.SetHandle(handle)
	fs.files[handle] = h
	fs.mu.Unlock()
	if fs.state != nil {
		unique, _ := device.UniqueOf(in.Unique)
		h.slot = fs.state.add(&openFile{handle: handle, unique: unique, Adopted: client.Adopted{Ino: f.Ino(), Flags: flags | fs.openFlags, Cred: fs.permitted(in)}})
	}
	return handle
}

// release closes a file, unless it is closed already.
func (fs *fileSystem) release(handle uint64) {
	h := fs.removeFile(handle)
	if h == nil {
		return
	}
	h.Release()
	if fs.state != nil {
		fs.state.remove(h.slot)
	}
}

// forgetHarmless makes the next write to the inode check its mode again.
func (fs *fileSystem) forgetHarmless(ino dfs.Ino) {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	for _, h := range fs.files {
		if h.Ino() == ino {
			h.harmless.Store(false)
		}
	}
}

// file returns an open file, nil if the kernel names an unknown handle, which it does not.
func (fs *fileSystem) file(handle uint64) *fileHandle {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	return fs.files[handle]
}

func (fs *fileSystem) removeFile(handle uint64) *fileHandle {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.files[handle]
	delete(fs.files, handle)
	return f
}

// complain logs a failure of which the program learns only the errno.
func (fs *fileSystem) complain(op, errno string, err error, more ...any) {
	if fs.mayComplain(op) {
		fs.logger.Warn("request failed; more of the same are not logged for a while", append([]any{"op", op, "errno", errno, "err", err}, more...)...)
	}
}

// mayComplain reports whether a failure of an operation is the first for a while.
func (fs *fileSystem) mayComplain(op string) bool {
	fs.complainMu.Lock()
	defer fs.complainMu.Unlock()
	if time.Since(fs.complained[op]) < complainEvery {
		return false
	}
	fs.complained[op] = time.Now()
	return true
}
