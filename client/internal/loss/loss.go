package loss

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"dfs"
	"dfs/client/journal"
)

// Max bounds a Ledger, because nobody syncs most files. One full change queue fits.
const Max = 16 << 10

// ErrGivenUp is the loss of bytes that waited for space until the last close, after a write had failed with ENOSPC. They may be
// those of another program, so the file's next fsync fails. An unmount does not.
var ErrGivenUp = fmt.Errorf("closed with writes that waited for space: %w", dfs.ENOSPC)

// Ledger outlives the open file, as the error of a write-back does in Linux. Programs rely on that when they write through one
// descriptor and sync through another one, as in "cp a b && sync b". The zero value is empty. It is safe for concurrent use.
type Ledger struct {
	size atomic.Int64 // spares writes the lock

	mu      sync.Mutex
	entries map[dfs.Ino]*entry
}

type entry struct {
	err     error
	undone  bool // a change is lost, and no write has been refused for it
	changes bool // not only bytes are lost
	kept    *journal.Entry
}

// Add notes a loss. undone says that it is one of a name or of attributes. j may be nil.
// Add reports false if the ledger had to forget another loss.
func (l *Ledger) Add(j *journal.Journal, ino dfs.Ino, err error, undone bool) (whole bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[ino]
	if whole = e != nil || len(l.entries) < Max; !whole {
		for other := range l.entries {
			l.drop(other)
			break
		}
	}
	if e == nil {
		if e = new(entry); j != nil {
			e.kept = j.Take(0)
		}
		if l.entries == nil {
			l.entries = map[dfs.Ino]*entry{}
		}
		l.entries[ino] = e
		l.size.Add(1)
	}
	if e.err == nil || !errors.Is(err, ErrGivenUp) {
		e.err = err
	}
	e.undone, e.changes = e.undone || undone, e.changes || undone
	e.note(ino)
	return whole
}

const fieldUndone = journal.FieldIno + 1

func (e *entry) note(ino dfs.Ino) {
	var undone uint64
	if e.undone {
		undone = 1
	}
	e.kept.Set(journal.FieldIno, uint64(ino))
	e.kept.Set(fieldUndone, undone)
	e.kept.Publish(journal.Loss, 0)
}

// Inherit takes over an entry of kind journal.Loss from the mount's last process.
func (l *Ledger) Inherit(j *journal.Journal, x *journal.Entry) {
	l.Add(j, dfs.Ino(x.Get(journal.FieldIno)), dfs.EIO, x.Get(fieldUndone) != 0)
}

// +checklocks:l.mu
func (l *Ledger) drop(ino dfs.Ino) error {
	e := l.entries[ino]
	if e == nil {
		return nil
	}
	e.kept.Free()
	delete(l.entries, ino)
	l.size.Add(-1)
	return e.err
}

// Take returns the loss of an inode for an fsync, and forgets it.
func (l *Ledger) Take(ino dfs.Ino) error {
	if l.size.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.drop(ino)
}

// Emptied forgets the bytes of a file that were lost for lack of space. A job that starts over must not fail for its first run.
func (l *Ledger) Emptied(ino dfs.Ino) {
	if l.size.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.entries[ino]; e != nil && !e.changes && errors.Is(e.err, dfs.ENOSPC) {
		_ = l.drop(ino)
	}
}

// TakeAll is Take for a sync of all files.
func (l *Ledger) TakeAll() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.entries)
	for ino := range l.entries {
		if lost := l.drop(ino); err == nil && !errors.Is(lost, ErrGivenUp) {
			err = fmt.Errorf("writes to %d files are lost, one is inode %d: %w", n, ino, lost)
		}
	}
	return err
}

// RefuseWrite returns an error for the first write after a lost change. The program may write a secret, and believe that its
// chmod has taken effect.
func (l *Ledger) RefuseWrite(ino dfs.Ino) error {
	if l.size.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[ino]
	if e == nil || !e.undone {
		return nil
	}
	e.undone = false
	e.note(ino)
	return e.err
}
