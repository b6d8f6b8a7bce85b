package e2e

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTakeoverKeepsTheLocksOfManyFiles(t *testing.T) {
	c := newCluster(t, options{masters: 1})
	a, b, files := c.mount(t), c.mount(t), 600
	if *full {
		files = 15_000
	}
	lock := func(m *mount, i int) error {
		f, err := os.OpenFile(fmt.Sprint(m.dir, "/", i), os.O_CREATE|os.O_RDWR, 0o644)
		must(t, err)
		t.Cleanup(func() { f.Close() })
		return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	for i := range files {
		must(t, lock(a, i))
	}
	for _, signal := range []unix.Signal{unix.SIGKILL, unix.SIGHUP} {
		before := served(t, a.log, 0)
		must(t, unix.Kill(a.worker(), signal))
		for i := 0; i < files; i += files / 50 { // the first one waits for the takeover
			if err := lock(b, i); err != unix.EWOULDBLOCK {
				t.Fatalf("after %v, another mount locks file %d: %v", signal, i, err)
			}
		}
		served(t, a.log, before)
	}
}
