package append

import "dfs"

// An anchor stands for the last committed piece of a file that has none: it is a commit without bytes, which the
// caller sends. The intents of the file's first pieces follow it.

// NewAnchor returns the dfs.Intent.Seq of an anchor. It returns 0 if the anchor would not help: the file has had pieces,
// or the leader would not find the next record of the layout.
func (f *File) NewAnchor(layout dfs.Layout) (stamp uint64) {
	a := f.a
	a.mu.Lock()
	defer a.mu.Unlock()
	if l := a.queueLocked(layout).lanes[0]; f.stamp != 0 || l.chunk == nil || l.chunk.committed == 0 || !a.takesIntents(layout) {
		return 0
	}
	a.stamps++
	return a.stamps
}

// Follow makes the next piece follow an anchor. No Commit of the file begins until the caller calls resume.
func (f *File) Follow(stamp uint64) (resume func()) {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	f.tracked, f.stamp = true, stamp
	return f.pauseLocked()
}

// Anchored notes that the leader has committed the anchor. It comes before resume.
func (f *File) Anchored(session dfs.SessionID, stamp uint64) {
	f.a.mu.Lock()
	defer f.a.mu.Unlock()
	f.mark, f.marked = stamp, session
}
