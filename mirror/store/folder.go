package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"sync"
	"syscall"
	"time"

	"dfs/internal/disk"
)

const (
	// A file is written in draftDir, under a name that begins with the time. A kill leaves it there, for draftAge.
	draftDir = "tmp"
	draftAge = 24 * time.Hour

	// folderTimeout bounds a call, since the folder may be on an NFS server that is gone. Such a call keeps its thread, hence callsMax.
	folderTimeout = 5 * time.Minute
	callsMax      = 32
)

type folder struct {
	fs    disk.FS
	root  string
	calls chan struct{}
	made  sync.Map // the folders whose own names are synced
}

// NewFolder returns the store in a folder of a disk. The first Put creates that.
func NewFolder(d disk.FS, root string) Store {
	return &folder{fs: d, root: path.Clean(root), calls: make(chan struct{}, callsMax)}
}

func (f *folder) String() string { return f.root }

// call gives up waiting for fn when ctx or folderTimeout ends.
func (f *folder) call(ctx context.Context, fn func() error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, folderTimeout, fmt.Errorf("%s: %w from its disk", f, ErrUnreachable))
	defer cancel()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	select {
	case f.calls <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	done := make(chan error, 1)
	go func() {
		done <- fn()
		<-f.calls
	}()
	select {
	case err := <-done:
		switch {
		case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
			return fmt.Errorf("%w: %w", ErrFull, err)
		case errors.Is(err, fs.ErrPermission):
			return fmt.Errorf("%w: %w; %s and all in it must belong to the user %s", ErrDenied, err, f, ownUser())
		case errors.Is(err, syscall.EROFS):
			return fmt.Errorf("%w: %w", ErrDenied, err)
		}
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (f *folder) Put(ctx context.Context, name string, data []byte) error {
	return f.call(ctx, func() error {
		target := path.Join(f.root, name)
		draft := path.Join(f.root, draftDir, fmt.Sprintf("dfs-%d-%s", time.Now().Unix(), rand.Text()))
		for _, dir := range []string{path.Dir(draft), path.Dir(target)} {
			if err := f.mkdir(dir); err != nil {
				return err
			}
		}
		f.removeOldDrafts()
		file, err := f.fs.Create(draft)
		if err != nil {
			return err
		}
		if _, err = file.WriteAt(data, 0); err == nil {
			err = file.Sync()
		}
		// A caller that has given up may have lost its lock by now, so the file must not appear.
		if err = errors.Join(err, file.Close(), context.Cause(ctx)); err == nil {
			err = f.fs.Rename(draft, target)
		}
		if err != nil {
			_ = f.fs.Remove(draft)
			return err
		}
		return f.fs.SyncDir(path.Dir(target))
	})
}

func (f *folder) mkdir(dir string) error {
	if _, made := f.made.Load(dir); made {
		if _, err := f.fs.Stat(dir); err == nil {
			return nil
		}
	}
	if err := disk.MkdirSync(f.fs, dir); err != nil {
		return err
	}
	f.made.Store(dir, true)
	return nil
}

// removeOldDrafts ignores errors: a draft only takes room.
func (f *folder) removeOldDrafts() {
	entries, _ := f.fs.ReadDir(path.Join(f.root, draftDir))
	for _, e := range entries {
		var begun int64
		if _, err := fmt.Sscanf(e.Name, "dfs-%d-", &begun); err == nil && time.Since(time.Unix(begun, 0)) > draftAge {
			_ = f.fs.Remove(path.Join(f.root, draftDir, e.Name))
		}
	}
}

func (f *folder) Get(ctx context.Context, name string, bytesMax int64) ([]byte, error) {
	var data []byte
	if err := f.call(ctx, func() (err error) {
		data, err = disk.ReadFile(f.fs, path.Join(f.root, name), bytesMax)
		return err
	}); err != nil {
		return nil, err
	}
	return data, nil
}

func (f *folder) ReadAt(ctx context.Context, name string, p []byte, off int64) error {
	return f.call(ctx, func() error {
		file, err := f.fs.Open(path.Join(f.root, name))
		if err != nil {
			return err
		}
		defer file.Close()
		if _, err = file.ReadAt(p, off); errors.Is(err, io.EOF) {
			return fmt.Errorf("%s/%s is too short", f, name)
		}
		return err
	})
}

func (f *folder) List(ctx context.Context, dir string) ([]string, error) {
	var names []string
	if err := f.call(ctx, func() error {
		entries, err := f.fs.ReadDir(path.Join(f.root, dir))
		for _, e := range entries {
			if !e.Dir {
				names = append(names, e.Name)
			}
		}
		return unlessMissing(err)
	}); err != nil {
		return nil, err
	}
	return names, nil
}

func (f *folder) Sizes(ctx context.Context, _ string, names []string) ([]int64, error) {
	sizes := make([]int64, len(names))
	for i, name := range names {
		if err := f.call(ctx, func() error {
			info, err := f.fs.Stat(path.Join(f.root, name))
			sizes[i] = info.Size
			return unlessMissing(err)
		}); err != nil {
			return nil, err
		}
	}
	return sizes, nil
}

// Remove syncs, since a lock that comes back after a loss of power would stop `restic prune`.
func (f *folder) Remove(ctx context.Context, name string) error {
	return f.call(ctx, func() error {
		target := path.Join(f.root, name)
		if err := f.fs.Remove(target); err != nil {
			return unlessMissing(err)
		}
		return f.fs.SyncDir(path.Dir(target))
	})
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
