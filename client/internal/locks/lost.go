package locks

import (
	"slices"

	"dfs"
	"dfs/client/journal"
)

// Lost is the locks on one file that have ended with a session, and that their programs still rely on. Its owner guards it.
type Lost struct {
	Losses uint64 // how often some were added
	Used   bool   // programs have locked the file, so its writes must not come later than their session, even after an unlock

	held      dfs.Locks
	inherited map[uint64]uint64 // by open file, the kinds that an earlier process has lost. Owners and bytes are unknown
}

// Add notes lost locks.
func (l *Lost) Add(held dfs.Locks) { l.held, l.Losses = append(l.held, held...), l.Losses+1 }

// Inherit notes that an open file has lost locks of an earlier process, with the file's flags in the journal.
func (l *Lost) Inherit(file, flags uint64) {
	if l.inherited == nil {
		l.inherited = map[uint64]uint64{}
	}
	l.inherited[file] = flags & (journal.FileLostFlock | journal.FileLostFcntl)
	l.Losses++
}

// Unlock removes what a program has given up. For inherited locks, that must be all that they may have been.
func (l *Lost) Unlock(c *Change) {
	l.held = c.Of(l.held)
	whole := c.Lock.Start == 0 && c.Lock.End == dfs.LockEnd
	if c.Closed || whole && l.inherited[c.Lock.File]&^KindFlags(c.Lock) == 0 {
		delete(l.inherited, c.Lock.File)
	}
}

// Any reports whether some are left.
func (l *Lost) Any() bool { return len(l.held)+len(l.inherited) > 0 }

// Through reports whether some were set through an open file.
func (l *Lost) Through(file uint64) bool {
	_, inherited := l.inherited[file]
	return inherited || slices.ContainsFunc(l.held, func(h dfs.Lock) bool { return h.File == file })
}

// Flags returns what the journal keeps of them.
func (l *Lost) Flags() (flags uint64) {
	if l.Used {
		flags = journal.FileLocked
	}
	if !l.Any() {
		return flags
	}
	for _, kinds := range l.inherited {
		flags |= kinds
	}
	return flags | journal.FileLostLocks | KindFlags(l.held...)
}

// KindFlags returns the journal's flags for the kinds of some lost locks.
func KindFlags(held ...dfs.Lock) (flags uint64) {
	for _, h := range held {
		if h.Kind == dfs.LockFile {
			flags |= journal.FileLostFlock
		} else {
			flags |= journal.FileLostFcntl
		}
	}
	return flags
}
