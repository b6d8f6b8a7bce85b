package calls

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// timedCall is a call in a folder that has the files "f" and "other". fd is "f", open to read and write.
type timedCall struct {
	name string
	do   func(dir, fd int) error
}

// quietly is in the flags of each open. dfs counts an open as a read if the kernel has the pages, since it sees no read then.
const quietly = unix.O_NOATIME | unix.O_CLOEXEC

func opens(flags int) func(dir, fd int) error {
	return func(dir, _ int) error {
		fd, err := unix.Openat(dir, "f", flags|quietly, 0o644)
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}
}

func allocates(mode uint32, off int64) func(dir, fd int) error {
	return func(_, fd int) error { return unix.Fallocate(fd, mode, off, page) }
}

func setsTimes(atime, mtime int64) func(dir, fd int) error {
	return func(dir, _ int) error {
		return unix.UtimesNanoAt(dir, "f", []unix.Timespec{{Nsec: atime}, {Nsec: mtime}}, 0)
	}
}

func copies(n int) func(dir, fd int) error {
	return func(dir, fd int) error {
		from, err := unix.Openat(dir, "other", unix.O_RDONLY|quietly, 0)
		if err != nil {
			return err
		}
		defer unix.Close(from)
		return errorOf(unix.CopyFileRange(from, nil, fd, nil, n, 0))
	}
}

func errorOf(_ int, err error) error { return err }

// timedCalls lacks chown(-1, -1), for which POSIX leaves the ctime open.
var timedCalls = []timedCall{
	{"open", opens(unix.O_RDWR)},
	{"O_CREAT", opens(unix.O_WRONLY | unix.O_CREAT)},
	{"O_EXCL", opens(unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL)},
	{"O_TRUNC", opens(unix.O_WRONLY | unix.O_TRUNC)},
	{"O_CREAT and O_TRUNC", opens(unix.O_WRONLY | unix.O_CREAT | unix.O_TRUNC)},
	{"O_RDONLY and O_TRUNC", opens(unix.O_RDONLY | unix.O_TRUNC)},
	{"write", func(_, fd int) error { return errorOf(unix.Write(fd, []byte("x"))) }},
	{"write of the same byte", func(_, fd int) error { return errorOf(unix.Write(fd, []byte{0})) }},
	{"write of no byte", func(_, fd int) error { return errorOf(unix.Write(fd, nil)) }},
	{"fsync", func(_, fd int) error { return unix.Fsync(fd) }},
	{"flock", func(_, fd int) error { return unix.Flock(fd, unix.LOCK_EX) }},
	{"ftruncate to nothing", func(_, fd int) error { return unix.Ftruncate(fd, 0) }},
	{"ftruncate to a page", func(_, fd int) error { return unix.Ftruncate(fd, page) }},
	{"truncate to a page", func(_, fd int) error { return unix.Truncate(fmt.Sprint("/proc/self/fd/", fd), page) }},
	{"fallocate", allocates(0, 0)},
	{"fallocate behind the end", allocates(unix.FALLOC_FL_KEEP_SIZE, page)},
	{"zero range", allocates(unix.FALLOC_FL_ZERO_RANGE, 0)},
	{"hole", allocates(unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0)},
	{"copy_file_range", copies(page)},
	{"copy_file_range of no byte", copies(0)},
	{"chmod to the same mode", func(_, fd int) error { return unix.Fchmod(fd, 0o600) }},
	{"chown to the same owner", func(_, fd int) error { return unix.Fchown(fd, os.Getuid(), os.Getgid()) }},
	{"utimensat of both", setsTimes(unix.UTIME_NOW, unix.UTIME_NOW)},
	{"utimensat of atime", setsTimes(unix.UTIME_NOW, unix.UTIME_OMIT)},
	{"utimensat of mtime", setsTimes(unix.UTIME_OMIT, unix.UTIME_NOW)},
	{"utimensat of none", setsTimes(unix.UTIME_OMIT, unix.UTIME_OMIT)},
	{"setxattr", func(_, fd int) error { return unix.Fsetxattr(fd, "user.a", []byte("b"), 0) }},
	{"removexattr of none", func(_, fd int) error { return unix.Fremovexattr(fd, "user.a") }},
	{"link", func(dir, _ int) error { return unix.Linkat(dir, "f", dir, "new", 0) }},
	{"symlink", func(dir, _ int) error { return unix.Symlinkat("f", dir, "new") }},
	{"mkdir", func(dir, _ int) error { return unix.Mkdirat(dir, "new", 0o755) }},
	{"unlink", func(dir, _ int) error { return unix.Unlinkat(dir, "f", 0) }},
	{"rename", func(dir, _ int) error { return unix.Renameat(dir, "f", dir, "new") }},
	{"rename to itself", func(dir, _ int) error { return unix.Renameat(dir, "f", dir, "f") }},
	{"rename over a file", func(dir, _ int) error { return unix.Renameat(dir, "f", dir, "other") }},
	{"exchange", func(dir, _ int) error { return unix.Renameat2(dir, "f", dir, "other", unix.RENAME_EXCHANGE) }},
}

// clockTick is longer than a step of the clock by which ext4 sets times.
const clockTick = 11 * time.Millisecond

// Times compares which times each call changes, on an empty file and on one of a page. Mount A makes the call: once alone,
// where it may do so in memory, and once while mount B looks on.
func Times(t *testing.T, f Folders) {
	f = f.below(t, "times")
	for _, c := range timedCalls {
		for _, size := range []int{0, page} {
			name := fmt.Sprintf("%s, %d bytes", c.name, size)
			scenes := []scene{newScene(t, f.Judge, f.Judge, name, size), newScene(t, f.A, f.A, name, size), newScene(t, f.A, f.B, name+" seen", size)}
			time.Sleep(clockTick)
			want := scenes[0].after(t, c)
			for i, s := range scenes[1:] {
				if got := s.after(t, c); got != want {
					t.Errorf("%s, on mount %c: %s; on ext4: %s", name, 'A'+i, got, want)
				}
			}
		}
	}
}

// scene is the folder of one timedCall.
type scene struct {
	dir, fd int
	seen    [3]int // the inodes of sceneNames, on the mount that looks
	before  [3]unix.Stat_t
}

var sceneNames = [3]string{"f", "other", "."}

func newScene(t *testing.T, acts, looks, name string, size int) (s scene) {
	t.Helper()
	open := func(flags int, parts ...string) int {
		fd, err := unix.Open(filepath.Join(parts...), flags|quietly, 0)
		must(t, err)
		return fd
	}
	must(t, os.Mkdir(filepath.Join(acts, name), 0o755))
	must(t, os.WriteFile(filepath.Join(acts, name, "f"), make([]byte, size), 0o600))
	must(t, os.WriteFile(filepath.Join(acts, name, "other"), make([]byte, page), 0o600))
	s.dir, s.fd = open(unix.O_PATH, acts, name), open(unix.O_RDWR, acts, name, "f")
	for i, part := range sceneNames {
		s.seen[i] = open(unix.O_RDONLY, looks, name, part)
		must(t, unix.Fstat(s.seen[i], &s.before[i]))
	}
	return s
}

// after makes the call, ends the scene, and says what has changed.
func (s scene) after(t *testing.T, c timedCall) string {
	t.Helper()
	said := fmt.Sprint("error ", c.do(s.dir, s.fd))
	for i, was := range s.before {
		var now unix.Stat_t
		must(t, errors.Join(unix.Fstat(s.seen[i], &now), unix.Close(s.seen[i])))
		for k, changed := range []bool{now.Atim != was.Atim, now.Mtim != was.Mtim, now.Ctim != was.Ctim} {
			if changed {
				said += fmt.Sprintf(", %ctime of %q", "amc"[k], sceneNames[i])
			}
		}
		if i == 0 {
			said += fmt.Sprintf(", %d bytes", now.Size)
		}
	}
	must(t, errors.Join(unix.Close(s.dir), unix.Close(s.fd)))
	return said
}
