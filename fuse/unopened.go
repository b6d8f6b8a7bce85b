package fuse

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/device"
)

// unopenedMax is how many files keep their extents and their read-ahead between two reads.
const unopenedMax = 256

// noHandle stands for each file of a kernel that opens them by itself.
const noHandle = 0

// unopened serves the reads of a mount of a snapshot. Its files never change, so the kernel opens and closes them without a
// request, and keeps their pages (FUSE_NO_OPEN_SUPPORT).
type unopened struct {
	on   bool        // the mount answers OPEN with ENOSYS
	suid atomic.Bool // a caller has had the mount with suid, in its own mount namespace

	mu    sync.Mutex
	files map[dfs.Ino]*unopenedFile
}

type unopenedFile struct {
	*client.File
	users atomic.Int32 // requests, and unopened.files
}

func (f *unopenedFile) done() {
	if f.users.Add(-1) == 0 {
		f.Release()
	}
}

// use returns an open file. Its done must follow.
func (u *unopened) use(ctx context.Context, c *client.FS, ino dfs.Ino) (*unopenedFile, error) {
	u.mu.Lock()
	f := u.files[ino]
	if f != nil {
		f.users.Add(1)
	}
	u.mu.Unlock()
	if f != nil {
		return f, nil
	}
	file, err := c.Open(ctx, dfs.Cred{Checked: true}, ino, unix.O_RDONLY)
	if err != nil {
		return nil, err
	}
	f = &unopenedFile{File: file}
	if f.users.Add(1); file.KnownSize() > device.WriteBytes { // the kernel reads a smaller one in a few requests
		u.keep(f)
	}
	return f, nil
}

func (u *unopened) keep(f *unopenedFile) {
	u.trim(unopenedMax - 1)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.files == nil {
		u.files = map[dfs.Ino]*unopenedFile{}
	}
	if u.files[f.Ino()] == nil {
		f.users.Add(1)
		u.files[f.Ino()] = f
	}
}

// trim closes any files until n are left.
func (u *unopened) trim(n int) {
	var old []*unopenedFile
	u.mu.Lock()
	for ino, f := range u.files {
		if len(u.files) <= n {
			break
		}
		old = append(old, f)
		delete(u.files, ino)
	}
	u.mu.Unlock()
	for _, f := range old {
		f.done()
	}
}

// withFile calls fn with the file that a request reads.
func (fs *fileSystem) withFile(r *request, handle uint64, fn func(*client.File) error) error {
	if h := fs.file(handle); h != nil {
		return fn(h.File)
	}
	if handle != noHandle || !r.facts.Ino.InSnapshot() {
		return dfs.EBADF
	}
	f, err := fs.unopened.use(r, fs.client, r.facts.Ino)
	if err != nil {
		return err
	}
	defer f.done()
	return fn(f.File)
}
