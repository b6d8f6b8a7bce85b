package calls

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// Sizes.
const (
	page     = 4096
	sizeMax  = 8<<20 + 2*page
	pipeSize = 1 << 20
)

// program is what one thread needs to write and read in all ways.
type program struct {
	*queues
	dir     string
	buf     []byte // aligned, and outside Go's heap
	scratch int    // a file beside those under test, for the calls that copy between files
	pipe    [2]int
}

func newProgram(t *testing.T, dir string) *program {
	t.Helper()
	q, err := newQueues()
	must(t, err)
	p := &program{queues: q, dir: dir}
	p.buf, err = unix.Mmap(-1, 0, sizeMax, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	must(t, err)
	f, err := os.CreateTemp(dir, "scratch")
	must(t, err)
	p.scratch = int(f.Fd())
	must(t, unix.Pipe2(p.pipe[:], unix.O_CLOEXEC))
	_, err = unix.FcntlInt(uintptr(p.pipe[0]), unix.F_SETPIPE_SZ, pipeSize)
	must(t, err)
	t.Cleanup(func() {
		q.close()
		must(t, errors.Join(unix.Munmap(p.buf), f.Close(), unix.Close(p.pipe[0]), unix.Close(p.pipe[1]), os.Remove(f.Name())))
	})
	return p
}

// call moves the bytes of b to or from a file at an offset.
type call func(p *program, fd int, b []byte, off int64) (int, error)

// way is one kind of system call.
type way struct {
	name        string
	write, read call
	whole       bool // Linux lets no other write come between its bytes, and it can append
	// The kernel cuts these reads at the size that it has, and does not ask for a newer one: always, or if they are direct.
	oldSize, oldSizeIfDirect bool
}

var ways = []way{
	{name: "write", whole: true, write: atOffset(plain(unix.Write)), read: atOffset(plain(unix.Read))},
	{name: "pwrite", whole: true, write: positioned(unix.Pwrite), read: positioned(unix.Pread)},
	{name: "writev", whole: true, write: atOffset(vectored(unix.Writev)), read: atOffset(vectored(unix.Readv))},
	{name: "pwritev2", whole: true, write: withFlags(unix.Pwritev2, unix.RWF_DSYNC), read: withFlags(unix.Preadv2, 0)},
	{name: "sendfile", oldSize: true, write: fromScratch(sendfile), read: toScratch(sendfile)},
	{name: "splice", oldSize: true, write: spliceTo, read: spliceFrom},
	{name: "copy_file_range", oldSize: true, write: fromScratch(copyRange), read: toScratch(copyRange)},
	{
		name: "aio", whole: true, oldSizeIfDirect: true,
		write: func(p *program, fd int, b []byte, off int64) (int, error) { return p.byAIO(aioWrite, fd, b, off) },
		read:  func(p *program, fd int, b []byte, off int64) (int, error) { return p.byAIO(aioRead, fd, b, off) },
	},
	{
		name: "io_uring", whole: true, oldSizeIfDirect: true,
		write: func(p *program, fd int, b []byte, off int64) (int, error) { return p.byRing(ringWrite, fd, b, off) },
		read:  func(p *program, fd int, b []byte, off int64) (int, error) { return p.byRing(ringRead, fd, b, off) },
	},
	{name: "mmap", write: mapped(true), read: mapped(false)},
}

func plain(fn func(int, []byte) (int, error)) call {
	return func(_ *program, fd int, b []byte, _ int64) (int, error) { return fn(fd, b) }
}

func positioned(fn func(int, []byte, int64) (int, error)) call {
	return func(_ *program, fd int, b []byte, off int64) (int, error) { return fn(fd, b, off) }
}

func vectored(fn func(int, [][]byte) (int, error)) call {
	return func(_ *program, fd int, b []byte, _ int64) (int, error) { return fn(fd, pieces(b)) }
}

func withFlags(fn func(int, [][]byte, int64, int) (int, error), flags int) call {
	return func(_ *program, fd int, b []byte, off int64) (int, error) { return fn(fd, pieces(b), off, flags) }
}

func atOffset(c call) call {
	return func(p *program, fd int, b []byte, off int64) (int, error) {
		if _, err := unix.Seek(fd, off, unix.SEEK_SET); err != nil {
			return 0, err
		}
		return c(p, fd, b, off)
	}
}

// pieces cuts bytes in two, as musl's stdio does. Whole pages stay whole, for O_DIRECT.
func pieces(b []byte) [][]byte {
	cut := min(20, len(b))
	if len(b)%page == 0 {
		cut = page
	}
	return [][]byte{b[:cut], b[cut:]}
}

// copier copies between files, once.
type copier func(from int, fromOff int64, to int, toOff int64, n int) (int, error)

func sendfile(from int, fromOff int64, to int, toOff int64, n int) (int, error) {
	if _, err := unix.Seek(to, toOff, unix.SEEK_SET); err != nil {
		return 0, err
	}
	return unix.Sendfile(to, from, &fromOff, n)
}

func copyRange(from int, fromOff int64, to int, toOff int64, n int) (int, error) {
	return unix.CopyFileRange(from, &fromOff, to, &toOff, n, 0)
}

// repeat calls step until it has moved n bytes, or none.
func repeat(n int, step func(done int) (int, error)) (done int, err error) {
	for done < n {
		k, err := step(done)
		if errors.Is(err, unix.EINTR) { // Go's runtime signals its threads, and splice(2) looks for signals
			continue
		}
		if err != nil || k == 0 {
			return done, err
		}
		done += k
	}
	return done, nil
}

func fromScratch(c copier) call {
	return func(p *program, fd int, b []byte, off int64) (int, error) {
		if _, err := unix.Pwrite(p.scratch, b, 0); err != nil {
			return 0, err
		}
		return repeat(len(b), func(done int) (int, error) { return c(p.scratch, int64(done), fd, off+int64(done), len(b)-done) })
	}
}

func toScratch(c copier) call {
	return func(p *program, fd int, b []byte, off int64) (int, error) {
		n, err := repeat(len(b), func(done int) (int, error) { return c(fd, off+int64(done), p.scratch, int64(done), len(b)-done) })
		if err != nil {
			return 0, err
		}
		return unix.Pread(p.scratch, b[:n], 0)
	}
}

func splice(from int, fromOff *int64, to int, toOff *int64, n int) (int, error) {
	k, err := unix.Splice(from, fromOff, to, toOff, n, 0)
	return int(k), err
}

func spliceTo(p *program, fd int, b []byte, off int64) (int, error) {
	return repeat(len(b), func(done int) (int, error) {
		n, err := unix.Write(p.pipe[1], b[done:min(len(b), done+pipeSize)])
		if err != nil {
			return 0, err
		}
		k, err := repeat(n, func(done int) (int, error) { return splice(p.pipe[0], nil, fd, &off, n-done) })
		if k < n {
			_, _ = unix.Read(p.pipe[0], make([]byte, n-k))
		}
		return k, err
	})
}

func spliceFrom(p *program, fd int, b []byte, off int64) (int, error) {
	return repeat(len(b), func(done int) (int, error) {
		n, err := splice(fd, &off, p.pipe[1], nil, min(len(b)-done, pipeSize))
		if err != nil || n == 0 {
			return 0, err
		}
		return unix.Read(p.pipe[0], b[done:done+n])
	})
}

// mapped stores or loads. A store makes the file long enough first.
func mapped(store bool) call {
	return func(_ *program, fd int, b []byte, off int64) (int, error) {
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil {
			return 0, err
		}
		end, access := off+int64(len(b)), unix.PROT_READ|unix.PROT_WRITE
		if !store {
			end, access = min(end, st.Size), unix.PROT_READ
		} else if end > st.Size {
			if err := unix.Ftruncate(fd, end); err != nil {
				return 0, err
			}
		}
		if end <= off {
			return 0, nil
		}
		begin := off &^ int64(os.Getpagesize()-1)
		m, err := unix.Mmap(fd, begin, int(end-begin), access, unix.MAP_SHARED)
		if err != nil {
			return 0, err
		}
		if !store {
			return copy(b, m[off-begin:]), unix.Munmap(m)
		}
		return copy(m[off-begin:], b), errors.Join(unix.Msync(m, unix.MS_SYNC), unix.Munmap(m))
	}
}

// mode is the flags of a descriptor: those of the open, and what fcntl(2) makes of them.
type mode struct {
	name       string
	open, then int
}

var modes = []mode{
	{"none", 0, 0},
	{"append", unix.O_APPEND, unix.O_APPEND},
	{"append on", 0, unix.O_APPEND},
	{"append off", unix.O_APPEND, 0},
	{"direct", unix.O_DIRECT, unix.O_DIRECT},
	{"direct on", 0, unix.O_DIRECT},
	{"direct off", unix.O_DIRECT, 0},
	{"sync", unix.O_SYNC, unix.O_SYNC},
	{"sync on", 0, unix.O_SYNC}, // Linux ignores both changes
	{"sync off", unix.O_SYNC, 0},
	{"direct append", unix.O_DIRECT | unix.O_APPEND, unix.O_DIRECT | unix.O_APPEND},
	{"direct append on", 0, unix.O_DIRECT | unix.O_APPEND},
}

func (m mode) has(flag int) bool { return m.then&flag != 0 }

// without returns the mode without a flag.
func (m mode) without(flag int) mode { return mode{m.name, m.open &^ flag, m.then &^ flag} }

// openFile opens a file for reading and writing, and creates it if need be.
func (m mode) openFile(t *testing.T, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC|m.open, 0o644)
	must(t, err)
	if m.then != m.open {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, m.then)
		must(t, err)
	}
	return fd
}
