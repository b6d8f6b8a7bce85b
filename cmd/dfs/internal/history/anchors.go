package history

import (
	"context"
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
	if len(a) > anchorsMax {
		a.close()
	}
	return a.also(path)
}

// also is near for the second path of a call: it keeps the first one valid.
func (a anchors) also(path string) string {
	depth, folder := strings.Count(path, "/"), path
	if depth <= anchorEvery {
		return path
	}
	for range (depth-1)%anchorEvery + 1 {
		folder = folder[:strings.LastIndexByte(folder, '/')]
	}
	fd, open := a[folder]
	if !open {
		var err error
		short := a.also(folder)
		if fd, err = unix.Open(short, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
			return short + path[len(folder):] // the caller's own call fails too
		}
		a[folder] = fd
	}
	return "/proc/self/fd/" + strconv.Itoa(fd) + path[len(folder):]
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
