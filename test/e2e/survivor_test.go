package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// TestOneOfThreeMastersIsLeft follows the manual, with a mount that stays.
func TestOneOfThreeMastersIsLeft(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{})
	m, want := c.mount(t), random(1<<20, 1)
	must(t, writeSynced(filepath.Join(m.dir, "file"), want))
	left := slices.Index(c.masters, c.leader(t))
	dir, lost, other := c.masterDir(left), c.masters[(left+1)%3], c.masters[(left+2)%3]
	c.says(t, 5, "stop it first", "master", "recover", "--dir", dir, "--yes")
	lost.kill()
	c.masters[left].kill()
	must(t, os.Chown(dir, 4242, 4242))
	c.says(t, 5, "still answers at the address of "+other.name, "master", "recover", "--dir", dir, "--yes")
	other.kill()
	c.says(t, 4, "dfs master recover", "status", "--timeout", "1s")
	c.says(t, 5, "a backup on the chunk servers may be newer", "master", "recover", "--dir", dir)
	c.says(t, 5, "may be lost", "master", "recover", "--dir", dir)
	unfit := filepath.Join(dir, "unfit")
	must(t, os.WriteFile(unfit, []byte("the folder is an old copy"), 0o644))
	c.says(t, 5, "the folder is an old copy; prefer any other master", "master", "recover", "--dir", dir, "--yes")
	must(t, os.Remove(unfit))
	c.says(t, 0, "is the only master now", "master", "recover", "--dir", dir, "--yes")
	c.says(t, 0, "the only master already", "master", "recover", "--dir", dir, "--yes")
	if saved, err := filepath.Glob(filepath.Join(dir, "before-recovery-*", "raft", "*.log")); len(saved) == 0 {
		t.Errorf("no copy of the log: %v", err)
	}
	must(t, filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != 4242 {
			t.Errorf("%s does not belong to the owner of the folder", name)
		}
		return err
	}))

	must(t, c.masters[left].start())
	must(t, eventually(healthyTimeout, "a write", func() error { return writeSynced(filepath.Join(m.dir, "later"), want) }))
	if got, err := os.ReadFile(filepath.Join(m.dir, "file")); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d of %d bytes, %v", len(got), len(want), err)
	}
	must(t, lost.start())
	must(t, eventually(healthyTimeout, "the end of the old master", func() error {
		if lost.alive() || !strings.Contains(lastLines(lost.log, 3), "recovered without it") {
			return errors.New(lastLines(lost.log, 3))
		}
		return nil
	}))
}
