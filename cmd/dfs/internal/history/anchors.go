package history

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"dfs/cmd/dfs/internal/command"
	"dfs/proto/adminpb"
)

const (
	anchorEvery = 12 // levels. So many names of any length fit in PATH_MAX
	anchorsMax  = 256
)

// anchors keeps folders of deep trees open, so that a system call need not walk from the top: Linux refuses long paths,
// and in the trash each step asks the leader. Its paths are absolute, clean and without symlinks.
// As an fs.FS it serves fs.WalkDir.
type anchors map[string]int

// near returns a short path to the same file, which is valid until the next call.
func (a anchors) near(path string) string {
	fd, rest := a.anchor(path)
	if fd == unix.AT_FDCWD {
		return rest
	}
	return below(fd, rest)
}

func below(fd int, path string) string { return "/proc/self/fd/" + strconv.Itoa(fd) + "/" + path }

// anchor returns an open folder above a path, which is valid until the next call, and the rest of the path.
func (a anchors) anchor(path string) (fd int, rest string) {
	if len(a) > anchorsMax {
		a.close()
	}
	depth, folder := strings.Count(path, "/"), path
	if depth <= anchorEvery {
		return unix.AT_FDCWD, path
	}
	for range (depth-1)%anchorEvery + 1 {
		folder = folder[:strings.LastIndexByte(folder, '/')]
	}
	fd, open := a[folder]
	if !open {
		var err error
		above, rest := a.anchor(folder)
		if fd, err = openFolder(above, rest); err != nil {
			return above, rest + path[len(folder):] // the caller's own call meets the same obstacle
		}
		a[folder] = fd
	}
	return fd, path[len(folder)+1:]
}

// openFolder follows no symlink. It does without openat2, which older containers forbid.
func openFolder(at int, path string) (int, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	if above := filepath.Dir(path); above != "." && above != "/" {
		parent, err := openFolder(at, above)
		if err != nil {
			return -1, err
		}
		defer unix.Close(parent)
		at, path = parent, filepath.Base(path)
	}
	for {
		if fd, err := unix.Openat(at, path, flags, 0); !errors.Is(err, unix.EINTR) {
			return fd, err
		}
	}
}

// pinned is near for a change. Another user may have replaced a folder on the way with a symlink, to misdirect root.
func (a anchors) pinned(path string, change func(short string) error) error {
	at, rest := a.anchor(path)
	fd, err := openFolder(at, filepath.Dir(rest))
	if err == nil {
		defer unix.Close(fd)
		err = change(below(fd, filepath.Base(path)))
	}
	if inner := (*fs.PathError)(nil); errors.As(err, &inner) { // the short path means nothing to people
		err = inner.Err
	}
	if err != nil {
		return &fs.PathError{Op: "change", Path: path, Err: err}
	}
	return nil
}

func (a anchors) close() {
	for _, fd := range a {
		_ = unix.Close(fd)
	}
	clear(a)
}

func (a anchors) Open(path string) (fs.File, error)     { return os.Open(a.near(path)) }
func (a anchors) Stat(path string) (fs.FileInfo, error) { return os.Lstat(a.near(path)) }

func (a anchors) exists(path string) bool {
	_, err := a.Stat(path)
	return err == nil
}

func (a anchors) trashIn(folder string) string {
	return filepath.Join(folder, filepath.Base(command.TrashIn(a.near(folder))))
}

// askDeep is Ask for a path of any depth.
func (g *verbs) askDeep(ctx context.Context, path string, question *adminpb.Question, answer proto.Message) error {
	return g.AskVia(ctx, path, g.paths.near(path), question, answer)
}
