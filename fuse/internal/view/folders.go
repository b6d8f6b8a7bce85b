package view

import (
	"sync"
	"time"

	"dfs"
)

// Folders is the replies with attributes of folders that may be on their way to the kernel.
//
// After a change of names the kernel marks the folder's attributes as old, but it discards no reply about them.
// So a reply to another thread, from before the change, would count until its time is over. The change therefore
// invalidates the folder.
type Folders struct {
	stripes [64]folderStripe
}

type folderStripe struct {
	mu sync.Mutex
	of map[dfs.Ino]folderReplies // the folders that the kernel knows
}

// folderReplies is the replies about one folder.
type folderReplies struct {
	askUntil time.Time // the kernel may keep no reply until then
	kept     bool      // the kernel may keep one that came since the last change
	thread   uint32    // that got all of those; 0: several threads, or unknown
}

func (f *Folders) stripe(ino dfs.Ino) *folderStripe {
	return &f.stripes[ino%dfs.Ino(len(f.stripes))]
}

// NoteReply notes a reply to a thread, and returns how long the kernel may keep it: at most what valid returns.
// certain says that the kernel cannot discard this reply.
func (f *Folders) NoteReply(a *dfs.Attr, thread uint32, certain bool, valid func(*dfs.Attr) time.Duration) (keep time.Duration) {
	s := f.stripe(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.of[a.Ino]
	if r.askUntil.IsZero() || time.Now().After(r.askUntil) {
		keep = valid(a)
	}
	if keep > 0 && !certain {
		if r.kept && r.thread != thread {
			thread = 0
		}
		r.kept, r.thread = true, thread
	}
	if s.of == nil {
		s.of = map[dfs.Ino]folderReplies{}
	}
	s.of[a.Ino] = r
	return keep
}

// Withhold lets the kernel keep no reply about a folder for a while.
func (f *Folders) Withhold(ino dfs.Ino, d time.Duration) {
	s := f.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, known := s.of[ino]; known {
		r.askUntil = time.Now().Add(d)
		s.of[ino] = r
	}
}

// Outdate notes that all replies about a folder are old. It reports whether one may be on its way to another thread than this one.
func (f *Folders) Outdate(ino dfs.Ino, thread uint32) (discard bool) {
	s := f.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.of[ino]
	if !r.kept {
		return false
	}
	r.kept = false
	s.of[ino] = r
	return r.thread == 0 || r.thread != thread
}

// Forget notes that the kernel has forgotten an inode.
func (f *Folders) Forget(ino dfs.Ino) {
	s := f.stripe(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.of, ino); len(s.of) == 0 {
		s.of = nil // a map never shrinks
	}
}
