package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// inSnapshot waits until the newest snapshot has a file as it is now, and returns the name of that snapshot.
func inSnapshot(t *testing.T, m *mount, path string) (name string) {
	t.Helper()
	want, err := os.ReadFile(m.dir + "/" + path)
	must(t, err)
	must(t, eventually(healthyTimeout, "a snapshot of "+path, func() error {
		list, err := os.ReadDir(m.dir + "/.dfs-snapshots")
		if err != nil || len(list) == 0 {
			return fmt.Errorf("no snapshot: %w", err)
		}
		name = list[len(list)-1].Name()
		if got, err := os.ReadFile(m.dir + "/.dfs-snapshots/" + name + "/" + path); err != nil || !bytes.Equal(got, want) {
			return fmt.Errorf("%s has %d other bytes: %w", name, len(got), err)
		}
		return nil
	}))
	return name
}

func TestOneCommandUndoesTheEncryptionOfAFullCluster(t *testing.T) {
	t.Parallel() // it mostly waits
	const files, size, disk = 42, 1 << 20, (60 + 16) << 20
	c := newCluster(t, options{masters: 1, chunkDir: func(i int) string { return smallDisk(t, fmt.Sprint("chunk-", i+1), disk) }, chunkArgs: smallReserve()})
	m := c.mount(t)
	data, path := m.dir+"/data", func(i int) string { return fmt.Sprintf("%s/data/%d", m.dir, i) }
	mkdir(t, data)
	c.says(t, 0, "has a limit of 1.0 TiB", "snapshot", "limit", data, "1T")
	c.says(t, 2, "want a limit above 0", "snapshot", "limit", data, "0")
	for i := range files {
		must(t, writeSynced(path(i), random(size, uint64(i))))
	}
	c.says(t, 0, "", "snapshot", "schedule", "1s")
	good := inSnapshot(t, m, fmt.Sprint("data/", files-1))
	var err error
	for i := 0; err == nil && i < files; i++ {
		if err = writeSynced(path(i), random(size, uint64(1000+i))); i == 3 {
			inSnapshot(t, m, "data/3") // the schedule keeps the damage too
		}
	}
	if !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the program ends with %v, want ENOSPC", err)
	}
	must(t, eventually(healthyTimeout, "the command in the status", func() error {
		if out, _ := c.admin(t, "status"); !bytes.Contains([]byte(out), []byte("dfs free-space --root --path '/data'")) {
			return errors.New(out)
		}
		return nil
	}))
	c.says(t, 0, "/data", "snapshot", "usage")
	c.says(t, 0, "restored", "snapshot", "restore", data, "--at", good, "--yes", "--force") // the mount may have writes that wait for space
	for i := range files {
		got, err := os.ReadFile(path(i))
		if must(t, err); !bytes.Equal(got, random(size, uint64(i))) {
			t.Errorf("file %d is not as it was", i)
		}
	}

	c.says(t, 0, "stays until", "snapshot", "hold", good)
	c.says(t, 0, "follows the schedule", "snapshot", "release", good)
	undo, err := filepath.Glob(data + "/.dfs-snapshots/before-restore-*")
	if must(t, err); len(undo) != 1 {
		t.Fatalf("the snapshots of the restore: %q", undo)
	}
	c.says(t, 0, "removed", "snapshot", "remove", filepath.Base(undo[0]), "--yes")
	c.says(t, 0, "of /data", "free-space", "--root", "--path", "/data", "--yes")
	must(t, writeSynced(m.dir+"/new", random(size, 7)))
}

func TestRestoreSaysWhatItsUndoLacks(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 1})
	m, late := c.mount(t), c.mount(t, "op-timeout=5m")
	mkdir(t, m.dir+"/data")
	c.says(t, 0, "created", "snapshot", "create", "good")
	mkdir(t, m.dir+"/data/new")
	f, err := os.Create(late.dir + "/log")
	must(t, err)
	defer func() { must(t, errors.Join(f.Sync(), f.Close())) }()
	must(t, f.Sync())
	for _, p := range c.chunks {
		p.signal(unix.SIGSTOP)
		defer p.signal(unix.SIGCONT)
	}
	_, err = f.Write(random(100_000, 1))
	must(t, err)
	c.says(t, 5, "nothing was restored", "snapshot", "restore", m.dir+"/data", "--at", "good", "--yes")
	c.says(t, 0, "may lack the last changes of a mount", "snapshot", "restore", m.dir+"/data", "--at", "good", "--yes", "--force")
	if list := c.do(t, "snapshot", "list", "-o", "name"); strings.Count(list, "before-restore-") != 1 {
		t.Errorf("the refused restore has left a snapshot: %s", list)
	}
}
