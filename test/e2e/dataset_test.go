package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// The counts of LOOKUP and GETATTR for folders depend on the time, so these tests leave them out.

func TestKernelReadsAMountedSnapshotByItself(t *testing.T) {
	const files = 200
	h := newHistory(t)
	h.run(0, fmt.Sprintf("mkdir set; for i in $(seq %d); do echo $i >set/$i; done; head -c 3000000 /dev/urandom >large; truncate -s 9M large; dfs snapshot create s", files))
	pidFile := filepath.Join(h.cluster.dir, "old.pid")
	m := h.mount(t, "at=s", "pid-file="+pidFile)
	old := history{h.cluster, t, m.dir}
	pass := func() {
		for i := range files - 3 { // the last three get purged
			hasBytes(t, filepath.Join(m.dir, "set", fmt.Sprint(i+1)), fmt.Appendln(nil, i+1))
		}
	}
	for i := range 2 { // the second time in another process
		last := fmt.Sprint("set/", files-i)
		must(t, eventually(time.Minute, "a pass without requests", func() error {
			pass()
			time.Sleep(1100 * time.Millisecond) // what has no lease expires
			before := m.allRequests(t)
			pass()
			if n := m.allRequests(t) - before; n > files/20 {
				return fmt.Errorf("%d requests for %d files", n, files)
			}
			return nil
		}))
		old.run(0, "cat "+last, "flock large true; cp large "+h.dir+"/copy; cmp "+h.dir+"/copy "+h.dir+"/large; sync large",
			"dd if=large iflag=direct bs=1M | cmp - "+h.dir+"/large")
		h.run(0, "dfs purge --yes "+last)
		if _, err := os.ReadFile(filepath.Join(m.dir, last)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a purged file: %v", err)
		}
		if i == 0 {
			inherited := fmt.Sprint("set/", files-2) // only the kernel knows it after the takeover
			old.run(0, "sleep 1; cat "+inherited)
			h.run(0, fmt.Sprintf("p=$(cat %s); kill -HUP $p; while kill -0 $p 2>/dev/null; do sleep 0.1; done", pidFile))
			h.run(0, "df "+m.dir, "dfs purge --yes "+inherited)
			old.run(0, "! cat "+inherited)
		}
	}
	h.run(0, "chmod 700 set")
	must(t, eventually(time.Minute, "a closed folder", func() error { return old.try(siteOwner, "! cat set/1") }))
	pass()
	h.run(0, "dfs snapshot remove s --yes")
	h.run(0, "! cat "+m.dir+"/set/1") // no program can start in that mount any more
}

func TestSmallFilesComeWithTheirOpen(t *testing.T) {
	t.Parallel()
	const files = 200
	dir, m := folder(t), shared.get(t).mount(t, "noatime")
	seen := filepath.Join(m.dir, filepath.Base(dir))
	for round, size := range []int{5000, 5000, 100, 9000} { // the kernel has old pages of each size
		for i := range files {
			name := filepath.Join(dir, fmt.Sprint(i))
			must(t, os.WriteFile(name, random(size, uint64(round*files+i)), 0o644))
			must(t, os.Chtimes(name, time.Unix(1, 0), time.Unix(1, 0)))
		}
		before := m.requests(t, "read")
		for i := range files {
			hasBytes(t, filepath.Join(seen, fmt.Sprint(i)), random(size, uint64(round*files+i)))
		}
		n := m.requests(t, "read") - before
		if t.Logf("%d reads for %d files", n, files); round == 0 && n >= files && !*small {
			t.Error("the kernel has requested each file")
		}
	}
}
