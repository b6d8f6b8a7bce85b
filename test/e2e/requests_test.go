package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/test/calls"
)

func TestStatxWithTheTimeOfBirthIsCached(t *testing.T) {
	t.Parallel()
	m := shared.get(t).mount(t)
	name := filepath.Join(m.dir, t.Name())
	must(t, writeSynced(name, []byte("x")))
	f, err := os.Open(name) // a lookup would bring attributes too
	must(t, err)
	defer f.Close()
	const times = 1000
	before := m.requests(t, "statx")
	for range times {
		var st unix.Statx_t
		if must(t, unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st)); st.Mask&unix.STATX_BTIME == 0 || st.Btime.Sec == 0 {
			t.Fatalf("no time of birth: mask %#x", st.Mask)
		}
	}
	if n := m.requests(t, "statx") - before; n > times/10 {
		t.Errorf("%d calls were %d requests", times, n)
	}
	must(t, os.Truncate(filepath.Join(shared.get(t).mount(t).dir, t.Name()), 7))
	var st unix.Statx_t
	if must(t, unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st)); st.Size != 7 {
		t.Errorf("after a change by another mount the size is %d", st.Size)
	}
}

// An unlink makes the kernel ask for the attributes of the folder. It asks twice if it may not keep the reply.
func TestUnlinkAsksForItsFolderOnce(t *testing.T) {
	t.Parallel()
	const files = 200
	m := shared.get(t).mount(t)
	dir := filepath.Join(m.dir, t.Name())
	mkdir(t, dir)
	// On a busy machine attributes also expire, so one good round suffices.
	must(t, eventually(time.Minute, "one request for attributes with each unlink", func() error {
		for i := range files {
			must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o644))
		}
		before := m.requests(t, "getattr")
		for i := range files {
			must(t, unix.Unlink(filepath.Join(dir, fmt.Sprint(i))))
		}
		if n := m.requests(t, "getattr") - before; n > files*5/4 {
			return fmt.Errorf("%d requests for %d files", n, files)
		}
		return nil
	}))
}

// The chunk servers are paused, so a write-back would not return.
func TestStatfsWritesNothingBack(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	dir := filepath.Join(c.mount(t, "op-timeout=5s").dir, "limited")
	mkdir(t, dir)
	c.do(t, "quota", "set", dir, "5M")
	for _, p := range c.chunks {
		p.signal(unix.SIGSTOP)
	}
	defer c.resume(t)
	name := filepath.Join(dir, "below", "new")
	mkdir(t, filepath.Dir(name))
	must(t, os.WriteFile(name, []byte("x"), 0o644))
	var st unix.Statfs_t
	if must(t, unix.Statfs(name, &st)); st.Blocks*uint64(st.Bsize) != 5<<20 {
		t.Errorf("statfs shows %d blocks, not the quota", st.Blocks)
	}
}

// The chunk servers are paused, so a commit would not return.
func TestCopyOfASmallFileWaitsForNoCommit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	dir, data := c.mount(t, "op-timeout=10s").dir, random(10_000, 1)
	for _, p := range c.chunks {
		p.signal(unix.SIGSTOP)
	}
	defer c.resume(t)
	must(t, os.WriteFile(dir+"/a", data, 0o644))
	from, to := opened(t, dir+"/a", os.O_RDONLY), opened(t, dir+"/b", os.O_WRONLY)
	_, err := unix.CopyFileRange(int(from.Fd()), nil, int(to.Fd()), nil, 1<<30, 0)
	must(t, err)
	sameFile(t, dir+"/b", data)
}

// Go's handlers make the kernel repeat an interrupted wait. So the test counts requests.
func TestTimerKeepsNoProgramFromAFreeLock(t *testing.T) {
	t.Parallel()
	c := shared.get(t)
	a, b := c.mount(t), c.mount(t)
	var fds [2]int
	for i, m := range []*mount{a, b} {
		f, err := os.Create(filepath.Join(m.dir, t.Name()))
		must(t, err)
		defer f.Close()
		fds[i] = int(f.Fd())
	}
	must(t, unix.Flock(fds[1], unix.LOCK_SH))
	stop := calls.Signals(200 * time.Microsecond)
	const rounds = 20
	var err error
	for range rounds {
		err = errors.Join(err, unix.Flock(fds[0], unix.LOCK_SH), unix.Flock(fds[0], unix.LOCK_UN|unix.LOCK_NB))
	}
	stop()
	if n := a.requests(t, "setlkw"); err != nil || n > rounds {
		t.Errorf("%d locks took %d requests: %v", rounds, n, err)
	}
}

// A new leader waits for the whole time of a lease.
func TestTimerEndsNoWaitForADeadMount(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 1})
	live, dead := c.mount(t), c.mount(t)
	mkdir(t, filepath.Join(dead.dir, "d"))
	must(t, writeSynced(filepath.Join(dead.dir, "d", "f"), nil))
	dead.kill()
	c.masters[0].kill()
	must(t, c.masters[0].start())
	defer calls.Signals(time.Millisecond)()
	began := time.Now()
	err := unix.Unlink(filepath.Join(live.dir, "d", "f"))
	t.Logf("it has waited for %v", time.Since(began))
	must(t, err)
}

func TestNoAtimeCountsWhenFcntlSetsIt(t *testing.T) {
	t.Parallel()
	name := filepath.Join(folder(t), "f")
	must(t, os.WriteFile(name, random(4096, 1), 0o644))
	old := time.Unix(1000, 0)
	for _, flags := range [][2]int{{0, unix.O_NOATIME}, {unix.O_NOATIME, 0}} {
		must(t, os.Chtimes(name, old, time.Time{}))
		fd, err := unix.Open(name, unix.O_RDWR|unix.O_DIRECT|unix.O_CLOEXEC|flags[0], 0)
		must(t, err)
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_DIRECT|flags[1])
		must(t, err)
		_, err = unix.Read(fd, make([]byte, 4096))
		var st unix.Statx_t
		must(t, errors.Join(err, unix.Close(fd), unix.Statx(unix.AT_FDCWD, name, unix.AT_STATX_FORCE_SYNC, unix.STATX_ATIME, &st)))
		if kept := st.Atime.Sec == old.Unix(); kept != (flags[1] != 0) {
			t.Errorf("flags %#o, then %#o: atime is %d", flags[0], flags[1], st.Atime.Sec)
		}
	}
}

func TestTwoOverlaysFitAboveAMount(t *testing.T) {
	t.Parallel()
	lower, dir := folder(t), t.TempDir()
	must(t, os.WriteFile(filepath.Join(lower, "f"), []byte("x"), 0o644))
	for i := range 2 {
		empty, above := filepath.Join(dir, fmt.Sprint("empty", i)), filepath.Join(dir, fmt.Sprint("above", i))
		mkdir(t, empty)
		mkdir(t, above)
		err := unix.Mount("overlay", above, "overlay", unix.MS_RDONLY, "lowerdir="+lower+":"+empty)
		if errors.Is(err, unix.ENODEV) {
			t.Skip("this machine lacks overlayfs")
		}
		must(t, err)
		defer func() { must(t, unix.Unmount(above, unix.MNT_DETACH)) }()
		lower = above
	}
	sameFile(t, filepath.Join(lower, "f"), []byte("x"))
}
