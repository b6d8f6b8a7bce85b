package fuse

import (
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/device"
	"dfs/fuse/internal/replay"
	"dfs/fuse/internal/replywatch"
	"dfs/fuse/internal/view"
)

// kernelCache invalidates the kernel's caches. The kernel caches attributes, names and pages as long as the
// client's leases are valid, and must forget them before the client returns a lease.
//
// Attributes are invalidated by inode, and the kernel then discards replies about them that are on
// their way. When they have expired, a read requests them again, and drops the pages if mtime or
// size have changed (FUSE_AUTO_INVAL_DATA). If a program may have mapped the file, the client drops
// the pages itself (client/droppages.go).
//
// To drop pages, the kernel waits for their locks, which reads and writes hold until this process
// replies. No signal ends a process that waits there, not even SIGKILL. So a process that outlives
// this one sends the invalidation (Config.Notify).
//
// Names are expired one by one: see names.go.
type kernelCache struct {
	names atomic.Bool   // the kernel can expire a name; else it caches none
	drops chan struct{} // has one value for each invalidation of pages under way

	replays   *replay.Replayer // raises events in the kernel; nil without a takeover state
	retries   retries
	resizers  replywatch.Set // see resize.go
	inherited sync.Map       // by inode: a channel that is closed when the pages from before a takeover are gone

	server *gofuse.Server
	mu     sync.Mutex
	device *os.File // copy of the connection's descriptor; nil: none
}

var _ client.Invalidator = (*fileSystem)(nil)

// An inode that the kernel does not know yet has no version. So the kernel takes over the reply
// that makes it known, even if an invalidation has overtaken it. Invalidate therefore repeats the
// invalidation when the kernel knows the inode: that is when the thread of the request runs again.
const (
	entryPoll = 50 * time.Microsecond
	entryMax  = time.Second // the thread may be waiting for this very invalidation
)

// Invalidate implements client.Invalidator.
func (fs *fileSystem) Invalidate(inos []dfs.Ino, _ bool) {
	if fs.kernel.server == nil || len(inos) == 0 {
		return
	}
	if slices.ContainsFunc(inos, dfs.Ino.IsSnapshotLease) {
		inos = slices.Concat(inos, fs.lookups.Leased())
	}
	var coming []dfs.Ino // inodes that the kernel is about to know
	for _, ino := range inos {
		fs.folders.Outdate(ino, 0)
		fs.views.Invalidate(ino, func() bool {
			status, listed := fs.invalidateListing(ino)
			if !listed {
				status = fs.invalidateAttr(ino)
			}
			if status == gofuse.ENOENT && fs.lookups.Of(ino).Times() > 0 {
				coming = append(coming, ino)
			}
			return status.Ok()
		})
	}
	for end := time.Now().Add(entryMax); len(coming) > 0 && time.Now().Before(end); {
		time.Sleep(entryPoll)
		coming = slices.DeleteFunc(coming, func(ino dfs.Ino) bool {
			return fs.lookups.Of(ino).Times() == 0 || fs.invalidateAttr(ino) != gofuse.ENOENT
		})
	}
}

// invalidateAttr makes the kernel forget the attributes of an inode, and discard replies about them
// that are on their way. ENOENT: the kernel does not know the inode.
func (fs *fileSystem) invalidateAttr(ino dfs.Ino) (status gofuse.Status) {
	fs.views.Disturb(ino, func() { status = fs.kernel.server.InodeNotify(fs.node(ino), attributesOnly, 0) })
	return status
}

// dropsMax is how many invalidations of pages may be under way.
const dropsMax = 64

// DropPages implements client.Invalidator.
func (fs *fileSystem) DropPages(ctx context.Context, ino dfs.Ino, off, n int64) {
	k := &fs.kernel
	select {
	case k.drops <- struct{}{}:
		defer func() { <-k.drops }()
	case <-ctx.Done():
		return
	}
	fs.replies.WaitUnless(ctx, ino, func(thread uint32, sent bool) bool { return sent && caller.AwaitsPage(thread) }) // see TakesEnd
	defer fs.client.Rates().Unblock()()                                                                               // a request that waits for a rate limit may hold a page
	msg := device.Notification(notifyInvalInode)
	msg = binary.NativeEndian.AppendUint64(msg, fs.node(ino))
	msg = binary.NativeEndian.AppendUint64(msg, uint64(off))
	msg = binary.NativeEndian.AppendUint64(msg, uint64(n))
	binary.NativeEndian.PutUint32(msg, uint32(len(msg)))
	fs.views.Disturb(ino, func() {
		if !fs.writeNotifications(ctx, msg) {
			k.server.InodeNotify(fs.node(ino), off, n)
		}
	})
}

// passLock returns when the kernel has had the lock of a node, or when ctx ends. The kernel takes that lock to invalidate
// a name, before it finds that the node has no such name, or is no folder (fs/fuse/dir.c, fuse_reverse_inval_entry).
func (fs *fileSystem) passLock(ctx context.Context, node uint64) {
	const noName = "/"
	if fs.writeNotifications(ctx, appendExpiry(nil, node, noName)) {
		return
	}
	done := make(chan struct{})
	go func() { // ends when the kernel has had the lock, or with the connection
		defer close(done)
		fs.kernel.server.EntryNotify(node, noName)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// ownPagesMin is the least size in bytes of a file whose pages are worth more to the kernel than
// its attributes.
const ownPagesMin = 256 << 10

// snapshotKeep is how long the kernel keeps names and attributes in a snapshot without a lease. It keeps no name of a
// folder .snapshots, so a path into a removed snapshot fails at once.
const snapshotKeep = time.Second

// keepFor returns how long the kernel may keep the attributes that it is about to get.
//
// The kernel drops a file's pages when mtime changes, even by its own writes. For a file that only
// this mount has written, keepFor sends an invalidation that overtakes the reply: stat(2) returns
// the new mtime to the program, and the pages stay. GetAttr handles the reads that then ask.
func (fs *fileSystem) keepFor(a *dfs.Attr, r view.Request) time.Duration {
	if a.Ino.InSnapshot() {
		return fs.keepInSnapshot(a)
	}
	fs.kernel.replays.Settle(a.Ino)
	if _, own := fs.ownPages(a, false); own {
		fs.views.Tell(a, r, func(*dfs.Attr) time.Duration { return 0 })
		fs.invalidateAttr(a.Ino)
		return 0
	}
	t := fs.noteReply(a, r)
	if a.IsFile() && !r.Certain && fs.views.Growing(a.Ino, r.Thread) && fs.readBesideWriter(a.Ino) {
		fs.invalidateAttr(a.Ino) // dropping the last page races with the next append, and a reader would get zeros in its place
		return 0
	}
	if a.Flags&dfs.FlagForeign != 0 {
		return 0
	} else if t > 0 {
		fs.remember(a.Ino)
	}
	return t
}

// leasedKeep is snapshotKeep for a file under the lease on its snapshot. A recall leaves its name in the kernel: the next
// use asks for the attributes, and ESTALE makes the kernel look the name up again.
const leasedKeep = time.Hour

// keepInSnapshot is keepFor in a snapshot.
func (fs *fileSystem) keepInSnapshot(a *dfs.Attr) time.Duration {
	if a.Flags&(dfs.FlagGuarded|dfs.FlagForeign) != 0 || fs.runsUnseen(a) {
		return 0
	}
	if !a.IsFile() || !fs.root.InSnapshot() {
		return snapshotKeep
	}
	fs.lookups.Lease(a.Ino) // first, so that a recall from here on finds the file
	if !fs.client.InLeasedSnapshot(a.Ino) {
		return snapshotKeep
	}
	fs.remember(a.Ino)
	return leasedKeep
}

// remember tells the next process of the mount that the kernel has the attributes of an inode.
func (fs *fileSystem) remember(ino dfs.Ino) {
	if fs.state == nil {
		return
	}
	if evicted := fs.state.remember(fs.node(ino)); evicted != 0 {
		fs.forget(evicted)
	}
}

// noteReply notes attributes that the kernel is about to get, and returns how long they are valid.
func (fs *fileSystem) noteReply(a *dfs.Attr, r view.Request) time.Duration {
	if !a.IsDir() {
		return fs.views.Tell(a, r, fs.client.Tell)
	}
	keep := fs.views.Tell(a, r, func(a *dfs.Attr) time.Duration { return fs.folders.NoteReply(a, r.Thread, r.Certain, fs.client.Tell) })
	if keep == 0 && !r.Certain && fs.client.Outdated(a) && fs.trust(a.Ino) == view.Sure {
		// A change has overtaken this reply. If the kernel took it over, it would discard the reply to a later stat(2).
		fs.invalidateAttr(a.Ino)
	}
	return keep
}

// forget makes the kernel forget a node that the takeover state has evicted.
func (fs *fileSystem) forget(known uint64) {
	if isListing(known, fs.root) {
		fs.kernel.server.InodeNotify(known&^listedNode, 0, 0)
		return
	}
	fs.kernel.server.InodeNotify(known, attributesOnly, 0)
}

// ownPages reports whether the kernel shall keep the pages of a file that only this mount has
// written. shown is the mtime for that.
func (fs *fileSystem) ownPages(a *dfs.Attr, read bool) (shown dfs.Time, own bool) {
	if !a.IsFile() || a.Size < ownPagesMin {
		return dfs.Time{}, false
	}
	return fs.client.OwnPages(a, read)
}

// attributesOnly is the offset of an invalidation that leaves the pages.
const attributesOnly = -1

// Numbers of the kernel's protocol for which go-fuse has no call.
const (
	notifyInvalInode = 2
	notifyHeaderLen  = 16
)

// attached begins to use a connection. device is a copy of its descriptor, nil if there is none.
func (fs *fileSystem) attached(srv *gofuse.Server, device *os.File) {
	k := &fs.kernel
	k.server = srv
	k.mu.Lock()
	k.device = device
	k.mu.Unlock()
	fs.client.SetInvalidator(fs)
}

// noteProtocol notes which version of the protocol the kernel uses.
func (fs *fileSystem) noteProtocol(in *gofuse.InitIn) {
	fs.kernel.mu.Lock()
	defer fs.kernel.mu.Unlock()
	fs.kernel.names.Store(fs.kernel.device != nil && in.SupportsVersion(7, expireMinor))
}

// detached closes the copy of the descriptor.
func (fs *fileSystem) detached() {
	fs.kernel.names.Store(false)
	fs.kernel.mu.Lock()
	defer fs.kernel.mu.Unlock()
	if fs.kernel.device != nil {
		_ = fs.kernel.device.Close()
		fs.kernel.device = nil
	}
}

// attaching is held while a connection is made, so that its descriptor can be distinguished from those of
// other mounts in this process.
var attaching sync.Mutex

// devices lists this process's descriptors of FUSE connections.
func devices() map[int]bool {
	out := map[int]bool{}
	const dir = "/proc/self/fd"
	entries, err := os.ReadDir(dir)
	if err != nil {
		return out
	}
	for _, e := range entries {
		to, err := os.Readlink(filepath.Join(dir, e.Name()))
		if fd, aerr := strconv.Atoi(e.Name()); err == nil && aerr == nil && to == "/dev/fuse" {
			out[fd] = true
		}
	}
	return out
}

// newDevice copies the descriptor of the connection that was made since before was listed. It
// returns nil unless there is exactly one.
func newDevice(before map[int]bool) *os.File {
	found := -1
	for fd := range devices() {
		if before[fd] {
			continue
		}
		if found >= 0 {
			return nil
		}
		found = fd
	}
	if found < 0 {
		return nil
	}
	fd, err := unix.FcntlInt(uintptr(found), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), "/dev/fuse")
}
