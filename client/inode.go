package client

import (
	"context"
	"sync"
	"sync/atomic"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/internal/data"
	"dfs/client/internal/kernel"
	"dfs/client/internal/lease"
	"dfs/client/internal/locks"
	"dfs/client/internal/loss"
	"dfs/client/internal/predict"
	"dfs/client/journal"
)

// inode is the state that all Files of one inode share. openFiles.inodes has it while the inode is open or
// has uncommitted bytes.
type inode struct {
	fs   *FS
	ino  dfs.Ino
	file *appender.File

	// These channels are locks that are held over I/O: so a context can end the wait for them. They are
	// taken in this order.
	mapping  chan struct{} // by a caller that writes a store in a mapping at once
	writing  chan struct{} // by a caller that changes bytes or size: each write and truncation is atomic for other callers
	applying chan struct{} // by a caller that makes stores in mappings dirty

	users      int  // +checklocks:fs.files.mu — users of this state: Files and calls
	opens      int  // +checklocks:fs.files.mu — Files
	opening    int  // +checklocks:fs.files.mu — requests to the leader that open it, until they count as Files
	readers    int  // +checklocks:fs.files.mu — Files that can be read
	storers    int  // +checklocks:fs.files.mu — Files that can be read and written: a program may store in a mapping
	writers    int  // +checklocks:fs.files.mu — Files that can be written
	appenders  int  // +checklocks:fs.files.mu — Files that were opened to append
	registered bool // +checklocks:fs.files.mu — the leader has registered it as open
	unreleased bool // +checklocks:fs.files.mu — it may have: no heartbeat has reported the close before

	strayed atomic.Bool // the kernel has put an append at an old end, because another client has written too

	mu          sync.Mutex
	attr        dfs.Attr          // the latest from the leader, with what was committed since
	cached      bool              // attr is set
	extents     *data.FileExtents // as of attr.Change
	stream      predict.ExtentStream
	extentsTime lease.RequestTime // request time of extents
	overwritten data.Requested    // by a write that has to know its holes, because a quota is nearly full
	data        data.Uncommitted
	stale       stalePages
	lostLocks   locks.Lost
	entry       *journal.Entry // nil: the journal has nothing of the file
	audience    loss.Audience
	closing     closing
	syncs       int     // how often it was synced
	parent      dfs.Ino // a name of it, if it is cached: for rename
	name        string

	// The lease under which the last commit was made. While the client has the same one, no other
	// client has changed the file.
	committing *lease.Entry // +checklocks:fs.leases.mu — of the commit under way
	committed  *lease.Entry // +checklocks:fs.leases.mu
	based      *lease.Entry // +checklocks:fs.leases.mu — the lease under which attr was cached for writing

	pages kernel.PageGuard // lease.Table.mu guards it
}

// use finds or makes the state of an inode, and counts one more user.
func (fs *FS) use(ino dfs.Ino) *inode {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	in := fs.files.inodes[ino]
	if in == nil {
		in = &inode{fs: fs, ino: ino, pages: kernel.PageGuard{Ino: ino}, mapping: make(chan struct{}, 1), writing: make(chan struct{}, 1), applying: make(chan struct{}, 1), data: data.NewUncommitted(), extents: fs.extents.NewFile()}
		in.file = fs.app.NewFile(ino, in)
		fs.files.inodes[ino] = in
	}
	in.users++
	return in
}

// find is use for an inode that openFiles.inodes has; else it returns nil.
func (fs *FS) find(ino dfs.Ino) *inode {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	in := fs.files.inodes[ino]
	if in != nil {
		in.users++
	}
	return in
}

// opened counts one more File.
func (in *inode) opened(flags uint32, registered bool) {
	in.fs.files.mu.Lock()
	defer in.fs.files.mu.Unlock()
	in.openedLocked(flags, registered)
}

// openedLocked is opened for a caller that holds openFiles.mu.
//
// +checklocks:in.fs.files.mu
func (in *inode) openedLocked(flags uint32, registered bool) {
	in.countLocked(flags, 1)
	if registered {
		in.registered = true
		delete(in.fs.files.released, in.ino) // from before the leader registered it
	}
}

// countOpening counts requests that open the inode. No heartbeat says meanwhile that it is closed.
func (in *inode) countOpening(n int) {
	in.fs.files.mu.Lock()
	defer in.fs.files.mu.Unlock()
	in.opening += n
}

// openedByName is opened for a caller that has looked the file up. Without a kernel, it refuses a
// file that has lost its last name since and is not open: discard may have dropped its bytes.
func (in *inode) openedByName(flags uint32, registered bool) bool {
	in.fs.files.mu.Lock()
	defer in.fs.files.mu.Unlock()
	if !in.fs.kernel.Present() && in.opens == 0 && in.nameless() {
		return false
	}
	if !registered && in.fs.files.releasing[in.ino] {
		return false // a heartbeat on its way says that the file is closed, and could overtake the return of the lease
	}
	in.openedLocked(flags, registered)
	return true
}

// nameless reports whether the file has no name, as far as that is cached.
func (in *inode) nameless() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.cached && in.attr.Nlink == 0 || in.fs.leases.IsNameless(in.ino)
}

// countLocked counts Files.
//
// +checklocks:in.fs.files.mu
func (in *inode) countLocked(flags uint32, n int) {
	if in.opens += n; flags&flagAccess != flagRead {
		if in.writers += n; flags&flagAppend != 0 {
			in.appenders += n
		}
	}
	switch flags & flagAccess {
	case flagRead:
		in.readers += n
	case flagWrite:
	default:
		in.readers += n
		in.storers += n
	}
}

// closed counts one File less. The next heartbeat reports the last close to the leader.
func (in *inode) closed(flags uint32) {
	fs := in.fs
	fs.files.mu.Lock()
	if in.countLocked(flags, -1); in.opens == 0 && (in.registered || in.unreleased) {
		in.registered, in.unreleased = false, false
		fs.files.released[in.ino] = true
	}
	many := len(fs.files.released) >= releasedMany
	fs.files.mu.Unlock()
	if many {
		fs.link.BeatNow()
	}
}

// release takes one user away.
func (in *inode) release() {
	fs := in.fs
	fs.files.mu.Lock()
	in.users--
	last := in.users == 0
	fs.files.mu.Unlock()
	if !last {
		return
	}
	in.mu.Lock()
	dirty := in.submitLocked() > 0
	drop := in.data.ReportedFull // write or fsync has reported it: no program is left that could do more
	in.mu.Unlock()
	if drop != nil {
		in.file.Discard(drop)
	} else if dirty {
		fs.app.PushSoon()
	}
	fs.forget(in)
}

// forget removes an inode from openFiles.inodes if it has no users and no uncommitted bytes.
func (fs *FS) forget(in *inode) {
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	if in.users > 0 {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.data.Empty() && fs.files.inodes[in.ino] == in {
		in.keepExtentsLocked()
		in.entry.Free()
		in.entry = nil
		delete(fs.files.inodes, in.ino)
	}
}

// lockWriting waits until the caller may change bytes or size.
func (in *inode) lockWriting(ctx context.Context) error {
	select {
	case in.writing <- struct{}{}:
		return nil
	default:
	}
	ctx, cancel := in.fs.life.Bound(ctx)
	defer cancel()
	select {
	case in.writing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (in *inode) unlockWriting() { <-in.writing }
