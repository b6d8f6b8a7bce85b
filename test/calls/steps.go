package calls

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// path is a name on one mount: from its root, or from an open folder.
type path struct {
	mount int
	slot  int // -1: from the root
	rest  string
}

func (p path) String() string {
	if p.slot >= 0 {
		return fmt.Sprintf("fd%d/%s", p.slot, p.rest)
	}
	return fmt.Sprintf("%c/%s", 'A'+p.mount, p.rest)
}

// in returns the two arguments of an *at(2) call.
func (p path) in(w *world) (int, string) {
	if p.slot >= 0 {
		return w.fds[p.slot], p.rest
	}
	return unix.AT_FDCWD, filepath.Join(w.roots[p.mount], p.rest)
}

// path returns a path on a mount. Most lead through folders that exist.
func (g *generator) path(mount int) path {
	p := path{mount: mount, slot: -1}
	if slot := g.IntN(slots); g.judge.fds[slot] >= 0 && g.isDir[slot] && g.mounts[slot] == mount {
		p.slot = slot
	}
	for range 1 + g.IntN(depthMax) {
		p.rest = filepath.Join(p.rest, names[g.IntN(len(names))])
		var st unix.Stat_t
		dir, name := p.in(g.judge)
		if (unix.Fstatat(dir, name, &st, 0) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR) && g.IntN(10) > 0 {
			break
		}
	}
	return p
}

// next returns the next step.
func (g *generator) next() step {
	if slot := g.IntN(slots); g.IntN(5) < 2 && g.judge.fds[slot] >= 0 {
		return g.onDescriptor(slot)
	}
	mount := g.IntN(2)
	p := g.path(mount)
	one := func(name string, fn func(dir int, name string) (any, error)) step {
		return step{fmt.Sprintf("%s %v", name, p), func(w *world) (any, error) { return fn(p.in(w)) }}
	}
	switch n := g.IntN(100); {
	case n < 14:
		return one("mkdir", func(dir int, name string) (any, error) { return nil, unix.Mkdirat(dir, name, 0o755) })
	case n < 20:
		return one("rmdir", func(dir int, name string) (any, error) { return nil, unix.Unlinkat(dir, name, unix.AT_REMOVEDIR) })
	case n < 30:
		return one("unlink", func(dir int, name string) (any, error) { return nil, unix.Unlinkat(dir, name, 0) })
	case n < 32:
		target := names[g.IntN(len(names))]
		return one("symlink "+target, func(dir int, name string) (any, error) { return nil, unix.Symlinkat(target, dir, name) })
	case n < 35:
		mode := uint32(0o700 | g.IntN(0o100))
		return one(fmt.Sprintf("chmod %o", mode), func(dir int, name string) (any, error) { return nil, unix.Fchmodat(dir, name, mode, 0) })
	case n < 43:
		return one("lstat", func(dir int, name string) (any, error) {
			var st unix.Stat_t
			err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)
			return describe(&st), err
		})
	case n < 49:
		return one("list", func(dir int, name string) (any, error) { return list(dir, name) })
	case n < 66:
		return g.open(p)
	}
	return g.twoNames(p, g.path(mount))
}

// placeOf returns where the open folder of a path is now. A path in a removed folder begins at the root instead.
//
// The kernel looks for rings in its own tree, which has an open folder where it was last looked up (see docs/manual/guarantees.md).
// So the program looks such a folder up before a rename. It does not do that for source and target themselves.
func (g *generator) placeOf(p *path) string {
	if p.slot < 0 {
		return ""
	}
	at, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", g.judge.fds[p.slot]))
	if strings.HasSuffix(at, " (deleted)") {
		p.slot = -1
		return ""
	}
	return strings.TrimPrefix(at, g.judge.roots[0])
}

func (g *generator) twoNames(from, to path) step {
	places := []string{g.placeOf(&from), g.placeOf(&to)}
	flags := []uint{0, 0, 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE, unix.RENAME_EXCHANGE}[g.IntN(6)]
	text := fmt.Sprintf("rename %v %v, flags %d", from, to, flags)
	link := g.IntN(8) == 0
	if link {
		text = fmt.Sprintf("link %v %v", from, to)
	}
	return step{text, func(w *world) (any, error) {
		fromDir, fromName := from.in(w)
		toDir, toName := to.in(w)
		if link {
			return nil, unix.Linkat(fromDir, fromName, toDir, toName, 0)
		}
		for _, p := range places {
			_ = unix.Access(filepath.Join(w.roots[from.mount], p), unix.F_OK)
		}
		return nil, unix.Renameat2(fromDir, fromName, toDir, toName, flags)
	}}
}

// open closes a descriptor, and opens a path in its place.
func (g *generator) open(p path) step {
	slot := g.IntN(slots)
	if slot == p.slot {
		slot = (slot + 1) % slots
	}
	flags := []int{
		unix.O_RDONLY | unix.O_DIRECTORY, unix.O_RDONLY | unix.O_DIRECTORY, unix.O_RDWR, unix.O_RDWR | unix.O_CREAT,
		unix.O_RDWR | unix.O_CREAT | unix.O_APPEND, unix.O_RDWR | unix.O_CREAT | unix.O_EXCL, unix.O_RDWR | unix.O_TRUNC,
	}[g.IntN(7)]
	g.mounts[slot], g.isDir[slot] = p.mount, flags&unix.O_DIRECTORY != 0
	return step{fmt.Sprintf("fd%d = open %v, flags %#o", slot, p, flags), func(w *world) (_ any, err error) {
		if err := w.closeSlot(slot); err != nil {
			return nil, err
		}
		dir, name := p.in(w)
		w.fds[slot], err = unix.Openat(dir, name, flags|unix.O_CLOEXEC, 0o644)
		return nil, err
	}}
}

func (g *generator) onDescriptor(slot int) step {
	on := func(text string, fn func(fd int) (any, error)) step {
		return step{fmt.Sprintf("fd%d on %c: %s", slot, 'A'+g.mounts[slot], text), func(w *world) (any, error) { return fn(w.fds[slot]) }}
	}
	off, data := g.Int64N(fileMax), make([]byte, 1+g.IntN(3*page))
	switch n := g.IntN(100); {
	case g.isDir[slot] && n < 50:
		return on("list", func(fd int) (any, error) { return list(fd, ".") })
	case g.isDir[slot] || n < 10:
		return on("fstat", func(fd int) (any, error) {
			var st unix.Stat_t
			err := unix.Fstat(fd, &st)
			return describe(&st), err
		})
	case n < 35:
		fill(data, g.Uint64())
		return on(fmt.Sprintf("pwritev %d at %d", len(data), off), func(fd int) (any, error) { return unix.Pwritev(fd, pieces(data), off) })
	case n < 55:
		return on(fmt.Sprintf("pread %d at %d", len(data), off/2), func(fd int) (any, error) {
			n, err := unix.Pread(fd, data, off/2)
			return fmt.Sprintf("%d, %x", n, crc32.ChecksumIEEE(data[:max(n, 0)])), err
		})
	case n < 60:
		return on(fmt.Sprint("ftruncate ", off), func(fd int) (any, error) { return nil, unix.Ftruncate(fd, off) })
	case n < 64:
		return on(fmt.Sprintf("punch %d at %d", len(data), off), func(fd int) (any, error) {
			return nil, unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, int64(len(data)))
		})
	case n < 69:
		flags := g.IntN(2) * unix.O_APPEND
		return on(fmt.Sprintf("set flags %#o", flags), func(fd int) (any, error) { return unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags) })
	case n < 72:
		return on("fsync", func(fd int) (any, error) { return nil, unix.Fsync(fd) })
	case n < 86:
		how := []int{unix.LOCK_SH, unix.LOCK_EX, unix.LOCK_UN}[g.IntN(3)]
		return on(fmt.Sprint("flock ", how), lockIfFree(func(fd int, wait bool) error {
			if wait {
				return unix.Flock(fd, how)
			}
			return unix.Flock(fd, how|unix.LOCK_NB)
		}))
	}
	lock := unix.Flock_t{Type: []int16{unix.F_RDLCK, unix.F_WRLCK, unix.F_UNLCK}[g.IntN(3)], Start: g.Int64N(8), Len: g.Int64N(8)}
	return on(fmt.Sprintf("lock %d of %d bytes at %d", lock.Type, lock.Len, lock.Start), lockIfFree(func(fd int, wait bool) error {
		if wait {
			return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLKW, &lock)
		}
		return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &lock)
	}))
}

// lockIfFree tries a lock on ext4, which comes first. If it is free there, dfs must grant it to a call that waits, signals or not.
func lockIfFree(lock func(fd int, wait bool) error) func(fd int) (any, error) {
	free := false
	return func(fd int) (any, error) {
		err := lock(fd, free)
		free = err == nil
		return nil, err
	}
}
