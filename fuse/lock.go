package fuse

import (
	"syscall"

	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// GetLk is fcntl(2) with F_GETLK and F_OFD_GETLK.
func (fs *fileSystem) GetLk(cancel <-chan struct{}, input *gofuse.LkIn, out *gofuse.LkOut) (status gofuse.Status) {
	r := fs.begin(opGetLk, cancel, &input.InHeader)
	defer r.end(&status)
	if input.Fh == noHandle {
		out.Lk.Typ = syscall.F_UNLCK
		return gofuse.OK
	}
	f := fs.file(input.Fh)
	if f == nil {
		return gofuse.EBADF
	}
	lock, ok := lockOf(input)
	if !ok || lock.Type == dfs.Unlocked {
		return gofuse.EINVAL
	}
	found, is, err := f.GetLock(r, lock)
	if err != nil {
		return r.status(err)
	}
	out.Lk = input.Lk
	out.Lk.Typ, out.Lk.Pid = syscall.F_UNLCK, 0
	if is {
		out.Lk = gofuse.FileLock{Start: found.Start, End: found.End, Typ: syscall.F_RDLCK, Pid: found.PID}
		if found.Type == dfs.LockAlone {
			out.Lk.Typ = syscall.F_WRLCK
		}
	}
	return gofuse.OK
}

// SetLk is flock(2) with LOCK_NB, and fcntl(2) with F_SETLK and F_OFD_SETLK.
func (fs *fileSystem) SetLk(cancel <-chan struct{}, input *gofuse.LkIn) (status gofuse.Status) {
	r := fs.begin(opSetLk, cancel, &input.InHeader)
	defer r.end(&status)
	return fs.setLock(r, input, false)
}

// SetLkw is SetLk for a program that waits. Any signal ends the wait for another owner, as on a local file. The
// kernel asks again if the program wants that (SA_RESTART).
func (fs *fileSystem) SetLkw(cancel <-chan struct{}, input *gofuse.LkIn) (status gofuse.Status) {
	r := fs.begin(opSetLkw, cancel, &input.InHeader)
	defer r.end(&status)
	return fs.setLock(r, input, true)
}

func (fs *fileSystem) setLock(r *request, input *gofuse.LkIn, wait bool) gofuse.Status {
	if input.Fh == noHandle {
		return gofuse.OK // as each lock in a snapshot
	}
	f := fs.file(input.Fh)
	if f == nil {
		return gofuse.EBADF
	}
	lock, ok := lockOf(input)
	if !ok {
		return gofuse.EINVAL
	}
	lock.Mount = f.walIndex
	var err error
	if wait {
		defer fs.readers.Linger()()
		err = f.WaitLock(r, lock, r.interrupt)
	} else {
		err = f.SetLock(r, lock, false)
	}
	fs.markLocked(f)
	return r.status(err)
}

// lockOf returns the lock that the kernel means. The owner is a number for the process or the open
// file description.
func lockOf(in *gofuse.LkIn) (dfs.Lock, bool) {
	l := dfs.Lock{Kind: dfs.LockBytes, Owner: in.Owner, Start: in.Lk.Start, End: min(in.Lk.End, dfs.LockEnd), PID: in.Lk.Pid}
	if in.LkFlags&gofuse.FUSE_LK_FLOCK != 0 {
		l.Kind, l.Start, l.End = dfs.LockFile, 0, dfs.LockEnd
	}
	switch in.Lk.Typ {
	case syscall.F_RDLCK:
		l.Type = dfs.LockShared
	case syscall.F_WRLCK:
		l.Type = dfs.LockAlone
	case syscall.F_UNLCK:
		l.Type = dfs.Unlocked
	default:
		return dfs.Lock{}, false
	}
	return l, l.Valid()
}
