package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/client/journal"
	"dfs/fuse/internal/device"
	"dfs/internal/wait"
)

// A mount outlives the process that serves it, as long as a process has the descriptor of its
// connection. The next process continues in these steps:
//
//  1. It opens a session, and reports the files that programs have open, so that those without a name
//     stay. The takeover state has them. It sends the journal's changes, and gets its locks (client.Estate).
//  2. It invalidates all attributes and pages in the kernel. The leases of the dead process's session
//     have covered them until now.
//  3. It ends that session, and with it all requests of the dead process. From now on, other clients may
//     change what the kernel has cached. The kernel forgets names by itself within seconds, and until
//     then the new session has leases on their folders. It inherits the leases on files that are being
//     written, and writes the journal's bytes again.
//  4. It has the kernel send all requests again that have no reply (FUSE_NOTIFY_RESEND, Linux 6.9), and
//     serves. With an older kernel it finds them in the inbox. Receipts say which have had their effect.
//
// The kernel sends INIT once in the life of a connection, and go-fuse needs it to begin. So the
// takeover state keeps INIT, and go-fuse reads it from a socket, which the connection then
// replaces. A later process may be of a newer version. It sees only those flags of the kernel that
// the first process has agreed on, and must agree to the same ones.
const (
	notifyResend = 7
	resendMinor  = 40 // of protocol 7
)

// ErrTakeover says that this process cannot take over the connection: the mount has to be made
// again.
var ErrTakeover = errors.New("the mount cannot be taken over")

var (
	errOther = fmt.Errorf("%w: another version has agreed on other features with the kernel", ErrTakeover)
	errOld   = fmt.Errorf("%w: the kernel does not send requests again (Linux 6.9 does), and the last process has not kept them", ErrTakeover)
)

// Lengths of INIT and its reply. Before Linux 5.17 the body of INIT ends behind its first flags.
const (
	initBodyMin = 16 // major, minor, max_readahead, flags
)

// attachTo makes go-fuse serve the connection device.
func attachTo(fs *fileSystem, conn *os.File, l *TakeoverState, opts *gofuse.MountOptions) (*gofuse.Server, error) {
	first := !l.Mounted()
	if err := unix.SetNonblock(int(conn.Fd()), false); err != nil { // the last process may have dozed
		return nil, err
	}
	if first {
		buf := make([]byte, device.WriteBytes+8192)
		n, err := unix.Read(int(conn.Fd()), buf)
		if err != nil {
			return nil, fmt.Errorf("the kernel's first message: %w", err)
		}
		if err := l.setText(stateInit, buf[:n]); err != nil {
			return nil, err
		}
	}
	init := l.text(stateInit)
	if len(init) < device.InHeaderLen+initBodyMin {
		return nil, fmt.Errorf("the kernel's first message has %d bytes, too few to tell its version", len(init))
	}
	agreed := l.text(stateReply)
	if !first {
		agreeOn(init, agreed)
		opts.IDMappedMount, opts.DisabledCapabilities = true, 0 // what the first process has agreed on stays
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[1])
	if _, err := unix.Write(pair[1], init); err != nil {
		unix.Close(pair[0])
		return nil, err
	}
	srv, err := gofuse.NewServer(&shortNames{fileSystem: fs}, fmt.Sprintf("/dev/fd/%d", pair[0]), opts)
	if err != nil {
		return nil, err
	}
	reply := make([]byte, stateTextMax)
	n, err := unix.Read(pair[1], reply)
	if err != nil {
		return nil, err
	}
	reply = reply[:n]
	switch {
	case first:
		if err := l.setText(stateReply, reply); err != nil {
			return nil, err
		}
		if _, err := unix.Write(int(conn.Fd()), reply); err != nil {
			return nil, fmt.Errorf("reply to the kernel's first message: %w", err)
		}
		l.word(headRoot).Store(uint64(fs.root))
		l.word(headMounted).Store(1)
	case !bytes.Equal(reply, agreed):
		return nil, errOther
	}
	protocol := gofuse.NewProtocolServer(&shortNames{fileSystem: fs}, opts)
	if _, status := protocol.HandleRequest([][]byte{init}, [][]byte{make([]byte, stateTextMax)}); !status.Ok() {
		return nil, fmt.Errorf("the kernel's first message: %w", unix.Errno(status))
	}
	fs.readers = device.Readers{FD: pair[0], Protocol: protocol, Logger: fs.logger, Replied: fs.replies.Sent, Ended: fs.stop, Screen: fs.kernel.replays.Screen}
	if fs.crowd != nil {
		fs.readers.Buffers, fs.readers.Dozes = fs.crowd.buffers, true
	}
	if first && l.names != nil && !fs.resends(srv) {
		l.word(headInbox).Store(1)
	}
	if l.word(headInbox).Load() != 0 {
		if l.inbox, err = l.annex(inboxAt, device.InboxBytes); err != nil {
			return nil, err
		}
		fs.readers.Inbox, fs.readers.Backlog = device.OpenInbox(l.inbox)
	}
	fs.readers.Prepare()
	return srv, unix.Dup3(int(conn.Fd()), pair[0], unix.O_CLOEXEC)
}

// resends reports whether the kernel can send requests again.
func (fs *fileSystem) resends(srv *gofuse.Server) bool {
	return !fs.oldKernel && srv.KernelSettings().SupportsVersion(7, resendMinor)
}

// agreeOn removes the flags from the kernel's INIT that the first process has not agreed on.
func agreeOn(init, agreed []byte) {
	// Both bodies begin: major, minor, max_readahead, flags.
	in, out := init[device.InHeaderLen:], agreed[device.OutHeaderLen:]
	put := func(off int, v uint32) { binary.NativeEndian.PutUint32(in[off:], v) }
	get := func(b []byte, off int) uint32 { return binary.NativeEndian.Uint32(b[off:]) }
	const initExt = 1 << 30 // FUSE_INIT_EXT: flags2 counts
	put(8, get(out, 8))
	put(12, get(in, 12)&(get(out, 12)|initExt))
	if len(in) < initBodyMin+4 {
		return // the kernel has no flags2
	}
	const outFlags2 = 32 // behind max_background, congestion_threshold, max_write, time_gran, max_pages, map_alignment
	put(initBodyMin, get(in, initBodyMin)&get(out, outFlags2))
}

// openEstate opens what earlier processes have left in the journal, which may be nothing.
func (fs *fileSystem) openEstate(ctx context.Context) (*client.Estate, error) {
	// A mount that an older version has made may have no memory for one. To refuse would take it from its programs.
	if _, err := fs.state.JournalFor(fs.client.DirtyBytes()); err != nil && !fs.state.Mounted() {
		return nil, fmt.Errorf("no memory for the journal: %w", err)
	}
	heir := client.Heir{
		Journal:  fs.state.journal,
		Sessions: fs.state.otherSessions(fs.client.Stats().Session), Pending: fs.state.pending(),
		Writing: func(handle uint64) func() bool { return fs.file(handle).calls.GoesOn },
	}
	if j := fs.state.journal; j != nil && !slices.Contains(heir.Sessions, dfs.SessionID(j.Get(journal.Session))) {
		j.Reset() // an older version has served the mount since, without the journal
	}
	estate, err := heir.OpenEstate(ctx, fs.client)
	if errors.Is(err, journal.ErrVersion) || errors.Is(err, journal.ErrHistory) {
		return nil, fmt.Errorf("%w: %w", ErrTakeover, err)
	}
	if err == nil && !fs.state.Mounted() {
		err = estate.Settle(ctx, nil, nil)
	}
	return estate, err
}

// adopt takes over the open files of earlier processes.
func (fs *fileSystem) adopt(ctx context.Context) ([]client.Adopted, []*client.File, error) {
	opens := fs.state.files()
	adopted := make([]client.Adopted, len(opens))
	for i := range opens {
		adopted[i] = opens[i].Adopted
	}
	files, err := fs.client.Adopt(ctx, adopted)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot report the open files to the leader: %w", err)
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for i := range opens {
		o := &opens[i]
		h := fs.newHandle(files[i], o.Flags)
		h.walIndex, h.slot, h.dirty, h.unreported = o.Flags&flagWALIndex != 0, o.slot, o.Lost, o.Lost
		if o.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			h.calls.Inherit()
		}
		fs.files[o.handle] = h
		fs.openedBy[o.unique] = o.handle
	}
	return adopted, files, nil
}

// takeOver takes over the connection of a process that has died or yielded. Its open files have
// been adopted.
func (fs *fileSystem) takeOver(ctx context.Context, adopted []client.Adopted, files []*client.File, estate *client.Estate) error {
	defer func() { fs.kernel.retries.unknown.Store(time.Now().Add(attemptsFor).UnixNano()) }()
	srv := fs.kernel.server
	if fs.readers.Inbox == nil && !fs.resends(srv) {
		return errOld
	}
	fs.views.Forget(fs.root)
	srv.InodeNotify(gofuse.FUSE_ROOT_ID, attributesOnly, 0)
	var listed []uint64
	fs.state.takeRemembered(func(known uint64) {
		if isListing(known, fs.root) {
			listed = append(listed, known)
			return
		}
		fs.forget(known)
	})
	fs.forgetListings(ctx, listed)
	fs.forgetPages(ctx, files)
	var names map[dfs.Ino][]string
	if fs.state.word(headNames).Swap(0) == namesNone {
		names = map[dfs.Ino][]string{}
	} else if fs.state.names != nil {
		names = fs.state.names.All(fs.client.Clock())
	}
	journaled := dfs.SessionID(fs.state.journal.Get(journal.Session))
	for _, id := range fs.state.otherSessions(fs.client.Stats().Session) {
		if err := fs.client.TakeOver(ctx, id, names); err != nil {
			return fmt.Errorf("cannot end the session of the last process: %w", err)
		}
		if id != journaled { // see openEstate
			fs.state.ended(id)
		}
	}
	if err := estate.Settle(ctx, adopted, files); err != nil {
		return err
	}
	fs.state.ended(journaled)
	fs.watchers.Go(func() {
		if wait.For(fs.base, resentWithin) {
			estate.Receipts().Sweep()
		}
	})
	for _, o := range adopted {
		h := fs.file(o.Handle)
		if o.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			h.appends.inherit(estate.Receipts().Parts(o.Ino))
		}
		h.dirtyMu.Lock()
		h.unreported = o.Lost // the journal may have saved the bytes
		h.dirtyMu.Unlock()
	}
	fs.cleaning.Wake()
	if in := fs.readers.Inbox; in != nil {
		fs.readers.Backlog = in.Unanswered(fs.readers.FD, fs.readers.Backlog)
		return nil
	}
	return fs.resend()
}

// forgetListings makes the kernel forget the listings of folders. The kernel locks their pages only
// while it copies from them. But if a program copies a listing to a mapped file of this mount, the
// page waits until this process serves.
func (fs *fileSystem) forgetListings(ctx context.Context, listed []uint64) {
	done := make(chan struct{})
	go func() { // ends when the kernel has forgotten them, or with the mount
		defer close(done)
		for _, known := range listed {
			fs.forget(known)
		}
	}()
	select {
	case <-done:
	case <-time.After(forgetWait):
	case <-ctx.Done():
	}
}

const forgetWait = 2 * time.Second

// forgetPages makes the kernel forget the attributes and pages of open files. It drops pages with a
// pending request, and those with stored bytes, once this process serves.
func (fs *fileSystem) forgetPages(ctx context.Context, files []*client.File) {
	seen := map[dfs.Ino]bool{}
	done := make(chan struct{})
	var all sync.WaitGroup
	for _, f := range files {
		ino := f.Ino()
		if seen[ino] {
			continue
		}
		seen[ino] = true
		fs.views.Inherit(ino)
		fs.invalidateAttr(ino)
		dropped := make(chan struct{})
		fs.kernel.inherited.Store(ino, dropped)
		all.Go(func() { // ends when the kernel has dropped them, or with the mount
			fs.DropPages(fs.base, ino, 0, -1)
			fs.kernel.inherited.Delete(ino)
			close(dropped)
		})
	}
	go func() { // ends with them
		all.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(forgetPagesWait):
	case <-ctx.Done():
	}
}

const forgetPagesWait = 50 * time.Millisecond

// awaitForgotten holds back the attributes of a file until forgetPages is done with it. A read that followed them would get old
// pages, or lose the news that the file has shrunk.
func (r *request) awaitForgotten(ino dfs.Ino) {
	if dropped, is := r.fs.kernel.inherited.Load(ino); is {
		select {
		case <-dropped.(chan struct{}):
		case <-time.After(forgetWait):
		case <-r.Done():
		}
	}
}

// resend has the kernel send all requests again that have no reply.
func (fs *fileSystem) resend() error {
	fs.kernel.mu.Lock()
	defer fs.kernel.mu.Unlock()
	_, err := fs.kernel.device.Write(device.Notification(notifyResend))
	if err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("the kernel does not send unanswered requests again: %w", err)
	}
	return nil
}

// markDirty notes a write through a handle, before the reply: if the process dies earlier, the
// kernel sends the write again.
func (fs *fileSystem) markDirty(h *fileHandle) {
	if fs.state == nil {
		return
	}
	h.dirtyMu.Lock()
	defer h.dirtyMu.Unlock()
	if !h.dirty {
		h.dirty = true
		fs.state.mark(h.slot, fileDirty, true)
		fs.cleaning.Wake()
	}
}

// markLocked notes whether a handle has locks, for a next process that cannot save them.
func (fs *fileSystem) markLocked(h *fileHandle) {
	if fs.state == nil {
		return
	}
	h.dirtyMu.Lock()
	defer h.dirtyMu.Unlock()
	fs.state.mark(h.slot, fileLocked, h.HoldsLocks())
	if h.unreported {
		fs.state.mark(h.slot, fileDirty, true) // the next process must report the loss too
	}
}

// noteReported notes that a program has learnt of lost writes through a handle.
func (fs *fileSystem) noteReported(h *fileHandle, err error) {
	if err == nil {
		return
	}
	h.dirtyMu.Lock()
	h.unreported, h.unheard = false, nil
	h.dirtyMu.Unlock()
}

// markClean notes that no write through a handle can be lost silently any more, if that is so. It reports whether that is so.
func (fs *fileSystem) markClean(h *fileHandle) bool {
	if fs.state == nil {
		return true
	}
	h.dirtyMu.Lock()
	defer h.dirtyMu.Unlock()
	if h.dirty && !h.unreported && h.Clean() {
		h.dirty = false
		fs.state.mark(h.slot, fileDirty, false)
		fs.state.mark(h.slot, fileLocked, h.HoldsLocks()) // the mark may be for locks that an earlier process has lost
	}
	return !h.dirty
}

// cleanEvery is the time between two checks for files that were written back without an fsync.
const cleanEvery = 200 * time.Millisecond

// cleanLoop calls markAllClean from time to time, while there are dirty handles.
func (fs *fileSystem) cleanLoop() {
	for {
		select {
		case <-fs.base.Done():
			return
		case <-fs.cleaning:
		}
		for wait.For(fs.base, cleanEvery) && !fs.markAllClean() {
		}
	}
}

// markAllClean calls markClean for all handles, and reports whether all are clean.
func (fs *fileSystem) markAllClean() bool {
	fs.mu.RLock()
	all := slices.Collect(maps.Values(fs.files))
	fs.mu.RUnlock()
	return len(slices.DeleteFunc(all, fs.markClean)) == 0
}

// dropResent closes the file that the dead process has opened for the same request, if the kernel
// does not know it.
func (fs *fileSystem) dropResent(h *gofuse.InHeader) {
	first, again := device.UniqueOf(h.Unique)
	if !again {
		return
	}
	fs.mu.Lock()
	handle, ok := fs.openedBy[first]
	delete(fs.openedBy, first)
	fs.mu.Unlock()
	if ok {
		fs.release(handle)
	}
}
