package fuse

import (
	"errors"
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"

	"dfs/client/journal"
	"dfs/fuse/internal/device"
	"dfs/fuse/internal/nameslog"
)

// Behind the log of names, the same file has further memory. So a supervisor of an older version keeps that too. The file is sparse.
const (
	inboxAt   = nameslog.Bytes
	placesAt  = journalAt - placesBytes
	journalAt = 2 << 30

	ownAnnexAt = 1 << 30 // without a log of names, all this is so far behind the start of the state's own file
)

// annex maps a part of that memory.
func (t *TakeoverState) annex(at int64, bytes int) ([]byte, error) {
	f := t.file
	if t.names != nil {
		f = t.names.File
	} else {
		at += ownAnnexAt
	}
	st, err := f.Stat()
	if err == nil && t.names == nil && t.Mounted() && st.Size() == stateBytes { // the version that made it may come back, and takes no larger file
		return nil, errors.New("the supervisor keeps no memory for it")
	}
	if end := at + int64(bytes); err == nil && st.Size() < end {
		err = f.Truncate(end)
	}
	if err != nil {
		return nil, fmt.Errorf("the mount's state: %w", err)
	}
	mem, err := unix.Mmap(int(f.Fd()), at, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_NORESERVE)
	if err != nil {
		return nil, fmt.Errorf("the mount's state: %w", err)
	}
	_ = unix.Madvise(mem, unix.MADV_DONTDUMP) // a core dump would fill the holes
	return mem, nil
}

// Journal returns the memory for client.Config.Journal. With it, a takeover loses no unsynced write and no lock. It
// comes after KeepNames. Mount gives it to a client that has none.
func (t *TakeoverState) Journal() (*journal.Journal, error) { return t.JournalFor(journal.DirtyMax) }

// JournalFor is Journal for any client.Config.DirtyBytes, which must be the same in all processes of a mount.
func (t *TakeoverState) JournalFor(dirtyBytes int64) (*journal.Journal, error) {
	if t.journal == nil {
		mem, err := t.annex(journalAt, int(journal.BytesFor(dirtyBytes)))
		if err != nil {
			return nil, err
		}
		t.journal = journal.New(mem, device.Discard)
		// Connections may still send from its buffers when the mount has ended.
		runtime.AddCleanup(t.journal, func(mem []byte) { _ = unix.Munmap(mem) }, mem)
	}
	return t.journal, nil
}

// Close unmaps the memory, after the mount and its client have ended in this process.
func (t *TakeoverState) Close() {
	for _, mem := range [][]byte{t.mem, t.inbox, t.places} {
		_ = unix.Munmap(mem)
	}
	if t.names != nil {
		_ = unix.Munmap(t.names.Mem)
	}
}

// written calls fn with the number of each record of a table that may not be all zeros. To read a hole would fill it.
func (t *TakeoverState) written(table, records, size int, fn func(record int)) {
	for next := 0; next < records; {
		end := records
		from, err := unix.Seek(int(t.file.Fd()), int64(table+next*size), unix.SEEK_DATA)
		if err == unix.ENXIO {
			return
		}
		if to, herr := unix.Seek(int(t.file.Fd()), from, unix.SEEK_HOLE); err == nil && herr == nil {
			next, end = (int(from)-table)/size, min(records, (int(to)-table+size-1)/size)
		}
		for ; next < end; next++ {
			fn(next)
		}
	}
}
