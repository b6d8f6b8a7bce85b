package fuse

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/fuse/internal/caller"
	"dfs/internal/host/mountinfo"
	"dfs/internal/wait"
)

// umountPatience is how long umount(8) waits for a cluster that does not answer.
const umountPatience = 500 * time.Millisecond

// lastKnown is the reply to umount(8) when the cluster does not answer. umount(8) calls stat(2) and
// statfs(2) on the mountpoint before it unmounts, and looks only at the type. Without this reply it
// could not unmount a dead mount.
type lastKnown struct {
	mu   sync.Mutex
	root dfs.Attr
	stat gofuse.StatfsOut
}

// writeBack writes everything back for a program that unmounts, so that it is as safe then as on a
// local file system. It waits for Config.OpTimeout at most, once for each unmount. The end of the
// mount reports what has failed.
func (fs *fileSystem) writeBack(ctx context.Context) (done bool) {
	defer fs.kernel.replays.Pause() // the unmount comes next
	fs.hold.backMu.Lock()
	defer fs.hold.backMu.Unlock()
	if time.Since(fs.hold.failed) < failedFor {
		return false
	}
	if err := fs.client.WriteBack(ctx); err != nil {
		fs.hold.failed = time.Now()
		fs.logger.Warn("umount: some files are not written back yet; the client goes on trying until the mount ends", "err", err)
		return false
	}
	return true
}

// orUmount cancels a request about the root if it comes from umount(8) and the cluster does not
// answer. stop ends the watch. It gets the error of the request, and reports whether umount(8) needs
// the last known reply instead.
func (r *request) orUmount() (stop func(err error) bool) {
	done := make(chan struct{})
	cut := false
	timer := time.AfterFunc(umountPatience, func() {
		defer close(done)
		if caller.IsUmount(r.pid) {
			cut = true
			r.Cancel()
		}
	})
	return func(err error) bool {
		if !timer.Stop() {
			<-done
		}
		return cut || err != nil && caller.IsUmount(r.pid)
	}
}

// umountHold makes umount2(2) return only when everything is written back, whichever program calls
// it.
//
// Linux tells a FUSE file system of an unmount when it is over. But it first locks the superblock
// (s_umount). So does ustat(2), which needs no file on the mount and does not keep it busy: it
// sends STATFS, and holds the lock until the reply. So while something may be unwritten, the
// supervisor is in a call of ustat, to which this process does not reply.
//
// An unmount removes the mount from the mount table, then waits for the lock. This process sees the
// table change, writes everything back, and replies.
//
// A remount needs the lock too. So no call is held for long: the next one takes its place, or waits
// behind the remount.
//
// With MNT_FORCE the kernel ends the connection before all this. Some machines (arm64) have no
// ustat.
type umountHold struct {
	ustat      func(ctx context.Context, device uint32) // by the supervisor; nil: there is none
	supervisor int                                      // its process id
	device     string                                   // of the mount, as in the mount table

	on   atomic.Bool // a call is held
	none atomic.Bool // the machine has no ustat, or does not allow it

	mu      sync.Mutex
	calls   int       // calls that have not returned
	arrived uint64    // STATFS requests of such calls
	ending  bool      // no call is held any more
	news    wait.News // one of the above changes

	backMu sync.Mutex
	failed time.Time // when the last write-back for an unmount failed
}

const (
	holdLook   = 50 * time.Millisecond  // between checks whether a call may return
	holdFor    = 500 * time.Millisecond // then another call takes the place of this one
	holdArrive = 100 * time.Millisecond // the most that a program waits until a call is held
	holdCalls  = 2                      // at the same time: the one that is held, and the next
	failedFor  = 5 * time.Second        // umount(8) causes two write-backs: by statfs(2), and by the unmount
)

// changes says after which operations something may be unwritten.
var changes = [opCount]bool{
	opSetAttr: true, opSymlink: true, opMknod: true, opMkdir: true, opUnlink: true, opRmdir: true, opRename: true, opLink: true,
	opCreate: true, opOpen: true, opWrite: true, opSetXattr: true, opRemoveXattr: true, opTmpfile: true, opFallocate: true, opCopyFileRange: true,
}

// holdUnmounts begins to hold unmounts. The mount is in the mount table then, and not served yet.
func (fs *fileSystem) holdUnmounts(cfg *Config, device string) {
	fs.hold.supervisor, fs.hold.device, fs.hold.ustat = os.Getppid(), device, cfg.Ustat
}

// guard is called after a change, before the reply: the program may unmount next.
func (fs *fileSystem) guard() {
	h := &fs.hold
	if h.ustat == nil || h.none.Load() || h.on.Load() || !fs.client.Unwritten() {
		return
	}
	fs.readers.Waits()
	h.begin(fs.base)
}

// begin has the supervisor call ustat, and reports whether the call is held now.
func (h *umountHold) begin(ctx context.Context) bool {
	h.mu.Lock()
	if h.ending || h.calls >= holdCalls {
		h.mu.Unlock()
		return false
	}
	h.calls++
	before := h.arrived
	h.mu.Unlock()
	returned := false // guarded by h.mu
	go func() {       // ends with the reply, at the latest with the connection
		h.ustat(ctx, deviceNumber(h.device))
		h.mu.Lock()
		defer h.mu.Unlock()
		h.calls--
		returned = true
		h.news.Wake()
	}()
	came := false
	h.wait(holdArrive, func() bool {
		came = h.arrived > before
		return came || returned
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if returned && !came && ctx.Err() == nil {
		h.none.Store(true)
	}
	return came
}

// wait returns when so reports true, or after d. It calls so under h.mu.
func (h *umountHold) wait(d time.Duration, so func() bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.news.Until(&h.mu, d, so)
}

// deviceNumber parses MAJOR:MINOR.
func deviceNumber(device string) uint32 {
	var major, minor uint32
	if _, err := fmt.Sscanf(device, "%d:%d", &major, &minor); err != nil {
		return 0
	}
	return uint32(unix.Mkdev(major, minor))
}

// end replies to all held calls, and holds none from now on. This process is about to unmount, and
// if it were killed meanwhile there would be no reply.
func (h *umountHold) end() {
	h.mu.Lock()
	h.ending = true
	h.news.Wake()
	h.mu.Unlock()
	h.wait(holdFor, func() bool { return h.calls == 0 })
}

// isHold reports whether a STATFS request comes from such a call of the supervisor.
func (h *umountHold) isHold(thread uint32) bool {
	return h.ustat != nil && thread != 0 && caller.BelongsTo(thread, h.supervisor)
}

// arrive counts a call that is about to be held. The call before may return then.
func (h *umountHold) arrive() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.arrived++
	h.news.Wake()
	h.on.Store(true)
	return h.arrived
}

// replaced reports whether a later call is held, or no call may be held any more.
func (h *umountHold) replaced(mine uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ending || h.arrived > mine
}

// holdUmount returns when the call of ustat may return, and with it an unmount.
func (fs *fileSystem) holdUmount(interrupt <-chan struct{}) {
	h := &fs.hold
	mine := h.arrive()
	runtime.Gosched() // the program's request goes first: poll(2) may keep Go's last free processor for 20 ms
	table, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return
	}
	defer table.Close()
	until := time.Now().Add(holdFor)
	for changed := true; !h.replaced(mine); {
		if changed && !fs.inTable() {
			fs.writeBack(fs.base)
			return
		}
		select {
		case <-interrupt: // the supervisor's thread has to stop, for instance because the machine is about to sleep
			h.on.Store(false)
			go fs.guard() // ends when the next call is held, or after holdArrive
			return
		case <-fs.base.Done():
			return
		default:
		}
		if time.Now().After(until) {
			if fs.client.Unwritten() {
				if h.begin(fs.base) {
					return // the other call is held now
				}
				h.on.Store(false)
				if !fs.inTable() {
					fs.writeBack(fs.base)
				}
				return
			}
			h.on.Store(false) // from here on, a change begins another call
			if !fs.client.Unwritten() {
				return
			}
			h.on.Store(true) // there was one just now
		}
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(table.Fd()), Events: unix.POLLPRI}}, int(holdLook/time.Millisecond))
		changed = err == nil && n > 0
	}
}

// inTable reports whether the file system is still mounted, here or at another place.
func (fs *fileSystem) inTable() bool {
	all, err := mountinfo.Read()
	return err != nil || slices.ContainsFunc(all, func(m mountinfo.Mount) bool { return m.Device == fs.hold.device })
}
