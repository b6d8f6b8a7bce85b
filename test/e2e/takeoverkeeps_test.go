package e2e

import (
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fuse"
)

func TestTakeoverKeepsTimesAndReportsNoFalseLoss(t *testing.T) {
	h := newHistory(t)
	m := h.mount(t)
	frozen, written, dated := opened(t, m.dir+"/frozen", os.O_RDWR), opened(t, m.dir+"/written", os.O_RDWR), opened(t, m.dir+"/dated", os.O_RDWR)
	h.run(0, "chattr +i frozen")
	times := func(f *os.File) [2]unix.Timespec {
		var st unix.Stat_t
		must(t, unix.Fstat(int(f.Fd()), &st))
		return [2]unix.Timespec{st.Mtim, st.Ctim}
	}
	worker := m.worker()
	for _, f := range []*os.File{written, dated} {
		_, err := f.WriteString("unsynced")
		must(t, err)
	}
	must(t, os.Chtimes(dated.Name(), time.Unix(5, 0), time.Unix(5, 0)))
	before := map[*os.File][2]unix.Timespec{written: times(written), dated: times(dated)}
	must(t, errors.Join(unix.Kill(worker, unix.SIGKILL), frozen.Sync(), written.Sync(), dated.Sync()))
	for f, want := range before {
		if got := times(f); got != want {
			t.Errorf("%s has the mtime and ctime %v, and had %v", f.Name(), got, want)
		}
	}
}

// This process serves the mount, so no other test may start a program meanwhile: that would close the open file.
func TestGoProgramGetsAJournalWithoutAskingForIt(t *testing.T) {
	if !kernelAtLeast(6, 9) {
		t.Skip("an older kernel needs the log of names for a takeover")
	}
	c := newCluster(t, options{masters: 1})
	cfg := fuse.Config{Mountpoint: t.TempDir()}
	memory, err := fuse.NewTakeoverState()
	must(t, err)
	defer memory.Close()
	device, err := fuse.Connect(cfg)
	must(t, err)
	defer device.Close()
	defer func() { _ = fuse.Abort(cfg.Mountpoint) }()
	serve := func() *fuse.Server {
		fd, err := unix.FcntlInt(device.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		must(t, err)
		cfg.Device = os.NewFile(uintptr(fd), "fuse")
		cfg.State, err = fuse.OpenTakeoverState(memory)
		must(t, err)
		cfg.FS, err = client.Dial(t.Context(), client.Config{Masters: c.addrs, OnSession: cfg.State.Session, OnPending: cfg.State.Pending})
		must(t, err)
		server, err := fuse.Mount(t.Context(), cfg)
		must(t, err)
		return server
	}
	lock := func() (int, error) {
		fd, err := unix.Open(cfg.Mountpoint+"/f", unix.O_CREAT|unix.O_RDWR|unix.O_CLOEXEC, 0o644)
		must(t, err)
		t.Cleanup(func() { unix.Close(fd) })
		return fd, unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
	}
	first := serve()
	holder, err := lock()
	must(t, errors.Join(err, first.Leave(t.Context())))
	second := serve()
	if _, err := lock(); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("a second lock after the takeover: %v", err)
	}
	must(t, errors.Join(unix.Fsync(holder), second.Leave(t.Context())))
}
