package client

import (
	"context"

	"dfs"
	"dfs/internal/wait"
)

// ShowFile is for package fuse, before it replies with the attributes of a file. The kernel may discard that reply, and read on
// with its old size and pages. So if the file is open, ShowFile waits until pages that have outlived their lease are gone. If
// another client may have extended it, it then calls grow, which reports whether it has raised the kernel's size.
func (fs *FS) ShowFile(ctx context.Context, a *dfs.Attr, grow func(ino dfs.Ino, size uint64) bool) error {
	in := fs.find(a.Ino)
	if in == nil {
		return nil
	}
	defer in.release()
	if in.hasOldPages() {
		bounded, cancel := fs.life.Bound(ctx)
		defer cancel()
		for in.hasOldPages() {
			if err := wait.Pause(bounded, coverPause); err != nil {
				return err
			}
		}
	}
	fs.files.mu.RLock()
	appended := in.appenders > 0 || in.strayed.Load() && in.writers > 0 // fcntl(2) can give any writer O_APPEND
	if fs.files.mu.RUnlock(); !appended {                               // the kernel puts an append into the page at its old end, where it must stay hidden
		fs.kernel.Grow(a, func() bool { return grow(a.Ino, a.Size) })
	}
	return nil
}

// AppendsStray is for package fuse. It reports whether the kernel puts appends into the wrong pages of the file.
func (f *File) AppendsStray() bool {
	f.in.fs.files.mu.RLock()
	defer f.in.fs.files.mu.RUnlock()
	return f.in.strayed.Load() && f.in.writers > 0
}

// ReadBesideWriter is for package fuse. It reports whether a file is open here both to read and to write, and the kernel's
// pages have all that was written.
func (fs *FS) ReadBesideWriter(ino dfs.Ino) bool {
	fs.files.mu.RLock()
	defer fs.files.mu.RUnlock()
	in := fs.files.inodes[ino]
	if in == nil || in.readers == 0 || in.writers == 0 {
		return false
	}
	l := fs.leases
	l.Mu.Lock()
	defer l.Mu.Unlock()
	n := l.Entry(ino)
	return n != nil && n.Stripes == nil && !n.Bypassed && l.WasValid()
}

func (in *inode) hasOldPages() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.stale.drops > 0
}
