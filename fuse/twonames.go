package fuse

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/fuse/internal/caller"
)

// lastLookups keeps the kernel from taking a rename for done that it has never sent.
//
// The kernel looks up the source, then the target. If both are one inode, it succeeds without a request (fs/namei.c,
// vfs_rename). That also happens if another mount makes the same rename between the two lookups, and a claim by rename would
// have two winners. So the second lookup fails with ESTALE, and the kernel repeats the whole call.
type lastLookups struct {
	threads [1024]lastLookup
	renames [64]atomic.Uint64 // through this kernel, by folder
}

// lastLookup is what a thread has found in its last requests, if they were lookups.
type lastLookup struct {
	thread atomic.Uint64 // plus 1; 0: the last request was no such lookup

	mu             sync.Mutex
	newest, before found // at two entries: the kernel may ask twice about each
}

type found struct {
	entry
	ino     dfs.Ino
	at      time.Time
	renames uint64
}

func (l *lastLookups) of(thread uint32) *lastLookup { return &l.threads[int(thread)%len(l.threads)] }

func (l *lastLookups) renamesIn(folder uint64) *atomic.Uint64 {
	return &l.renames[folder%uint64(len(l.renames))]
}

// end notes a request of a thread that is no lookup.
func (l *lastLookups) end(thread uint32) {
	if last := l.of(thread); last.thread.Load() == uint64(thread)+1 {
		last.thread.Store(0)
	}
}

// elsewhere returns the other entry at which a thread has found the same inode right before a request began. A rename
// holds the lock of that folder, so this kernel has renamed nothing there since.
func (l *lastLookups) elsewhere(thread uint32, began time.Time, e entry, ino dfs.Ino) (other entry, is bool) {
	last := l.of(thread)
	last.mu.Lock()
	defer last.mu.Unlock()
	f := last.newest
	if f.entry == e {
		f = last.before
	}
	return f.entry, last.thread.Load() == uint64(thread)+1 && f.ino == ino && began.Sub(f.at) < attemptsFor && f.renames == l.renamesIn(f.folder).Load()
}

// note notes what a thread has found.
func (l *lastLookups) note(thread uint32, e entry, ino dfs.Ino) {
	last := l.of(thread)
	last.mu.Lock()
	defer last.mu.Unlock()
	if last.thread.Swap(uint64(thread)+1) != uint64(thread)+1 {
		last.before = found{}
	} else if last.newest.entry != e {
		last.before = last.newest
	}
	last.newest = found{e, ino, time.Now(), l.renamesIn(e.folder).Load()}
}

// movedMeanwhile reports whether another mount has moved an inode to an entry since the thread's last lookup found it.
func (fs *fileSystem) movedMeanwhile(r *request, cred dfs.Cred, e entry, attr *dfs.Attr) bool {
	other, is := fs.last.elsewhere(r.pid, r.facts.Began, e, attr.Ino)
	is = is && !attr.Ino.IsHidden() && (other.name != e.name || fs.ino(other.folder) != fs.ino(e.folder))
	if is && !attr.IsDir() && attr.Nlink > 1 {
		still, err := fs.client.Lookup(r, cred, fs.ino(other.folder), other.name)
		is = err != nil || still.Ino != attr.Ino
	}
	is = is && !caller.NeedsFreeName(r.pid)
	if is {
		fs.askAgain(e.folder, attemptsFor) // that request ends the row of lookups, so the second attempt succeeds
	} else {
		fs.last.note(r.pid, e, attr.Ino)
	}
	return is
}
