package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/fetch"
	"dfs/client/internal/predict"
)

// Flags of open(2) that the client uses, with Linux's numbers on every platform.
const (
	flagAccess  = 0o3
	flagRead    = 0o0
	flagWrite   = 0o1
	flagCreate  = 0o100
	flagExcl    = 0o200
	flagTrunc   = 0o1000
	flagNoAtime = 0o1000000
	flagAppend  = 0o2000
	flagDsync   = 0o10000
	flagDirect  = 0o40000
)

// File is an open file. Safe for concurrent use; Release ends it.
type File struct {
	in       *inode
	id       uint64 // of this session, for locks
	version  uint64 // Attr.Change at the open; 0: unknown
	flags    uint32
	cred     dfs.Cred
	released atomic.Bool
	flushed  atomic.Bool // a descriptor has been closed since the last write
	user     uint32      // see SetUser
	ahead    fetch.Reader
	noAtime  atomic.Bool
	timedOut atomic.Pointer[time.Time] // the last ReadPages that has waited in vain
	striping predict.Striping          // in.writing guards it
	callEnd  int64                     // of the call that has begun under a byte-range lease; 0: none has

	// The last append through it; in.writing guards these.
	appended   int64  // where it ended
	headed     bool   // a further part may follow
	headLosses uint64 // data.File.ErrSeq before it
	beheaded   bool   // it was refused because its head is lost, and the program will try the rest again

	lockLosses uint64 // locks.Lost.Losses at its open or its last lock; in.mu guards it

	mu              sync.Mutex
	reported        uint64 // lost writes up to this one were reported by fsync
	reportedByClose uint64 // and up to this one by a close of a descriptor
}

func newFile(in *inode, cred dfs.Cred, flags uint32, registered bool) *File {
	in.opened(flags, registered)
	return in.newFile(cred, flags).counted()
}

// NewFile returns a File that openedLocked has counted.
func (in *inode) newFile(cred dfs.Cred, flags uint32) *File {
	in.mu.Lock()
	seq, version, losses := in.data.ErrSeq, in.attr.Change, in.lostLocks.Losses
	in.audience.Open(flags&flagAccess != flagRead)
	in.noteFile(flags&flagAccess > flagWrite && in.cached) // the next process needs the version of mapped pages
	in.mu.Unlock()
	f := &File{in: in, version: version, id: in.fs.locks.IDs.Add(1), flags: flags, cred: cred, user: cred.UID, reported: seq, reportedByClose: seq, lockLosses: losses}
	f.SetNoAtime(flags&flagNoAtime != 0)
	return f
}

// SetHandle gives the File the number by which all processes of a mount know it: see Adopted.Handle. It comes before any lock.
func (f *File) SetHandle(handle uint64) { f.id = handle | 1<<63 }

// Ino returns the inode number.
func (f *File) Ino() dfs.Ino { return f.in.ino }

// Attr returns the file's attributes, as GetAttr does.
func (f *File) Attr(ctx context.Context) (dfs.Attr, error) { return f.in.fs.GetAttr(ctx, f.in.ino) }

// KnownSize returns the size of the file as far as the client knows it, without a request.
func (f *File) KnownSize() int64 {
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	return f.in.size()
}

// failure returns a lost write that this File has not reported. Fsync reports it once more after a
// close: one File may have many descriptors, and a process that ends closes inherited ones and
// ignores errors.
func (f *File) failure(closing bool) error {
	f.in.mu.Lock()
	err, seq := f.in.data.Err, f.in.data.ErrSeq
	f.in.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if seq == f.reported || closing && seq == f.reportedByClose {
		return nil
	}
	f.reportedByClose = seq
	if closing {
		return err
	}
	f.reported = seq
	f.in.noteReported(seq, f.flags&flagAccess != flagRead)
	_ = f.in.fs.files.losses.Take(f.in.ino) // err stands for it
	return err
}

// Release closes the file. Dirty bytes are written back in the background.
func (f *File) Release() {
	if f.released.Swap(true) {
		return
	}
	if f.flags&flagAccess != flagRead {
		f.EndWrite()
		f.mu.Lock()
		f.in.mu.Lock()
		heard := f.reported == f.in.data.ErrSeq
		if f.in.audience.Close(heard); !heard {
			f.in.noteFile(false)
		}
		f.in.mu.Unlock()
		f.mu.Unlock()
	}
	f.in.fs.fetcher.Forget(&f.ahead)
	f.unlockFile()
	if f.flags&flagAccess != flagRead {
		f.in.writerClosed(f.user)
	}
	f.in.closed(f.flags)
	f.in.release()
}
