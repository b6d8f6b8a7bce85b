package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestWarmCacheServesTheNextMount(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	must(t, os.Chmod(binaries, 0o755))
	must(t, os.Chmod(c.dir, 0o755))
	plain, option := c.mount(t), "disk-cache="+filepath.Join(c.dir, "cache")
	sh := func(m *mount, script string) {
		t.Helper()
		command(t, m.dir, "env", "PATH="+binaries+":"+os.Getenv("PATH"), "B="+plain.dir, "sh", "-ec", featureShell+script)
	}
	sh(plain, `mkdir set; for i in $(seq 50); do head -c ${i}00 /dev/urandom >set/$i; done; : >set/empty; ln -s 1 set/link
		head -c 20000001 /dev/urandom >set/large; echo end | dd of=set/sparse bs=1M seek=5; chmod 600 set/7
		fails disk-cache= dfs cache status`)
	first := c.mount(t, option)
	sh(first, `fails 'may not read' user 1000 dfs cache warm set; fails 'only root' user 1000 dfs cache drop; fails 'only root' user 1000 dfs cache warm --pin set
		dfs cache warm --pin set -o json | grep '"files": 53'`)
	must(t, first.umount(time.Minute))

	next := c.mount(t, option)
	sh(next, "diff -r set $B/set")
	if strings.Contains(command(t, c.dir, "sh", "-c", "cat mount-*.log"), "the disk answers late") {
		t.Log("the machine is so busy that the mount has rightly gone around its cache")
	} else if sh(next, `dfs cache status -o json | grep '"missed_bytes": 0'`); !strings.Contains(string(next.metrics(t)), "\ndfs_client_fetched_bytes_total 0\n") {
		t.Error("the chunk servers have sent bytes")
	}
	links := next.requests(t, "readlink")
	sh(next, `for i in $(seq 20); do cat set/link >/dev/null; done; ln -sf 2 $B/set/link; echo new >$B/set/1; diff -r set $B/set
		dfs cache drop -o json | grep '"used_bytes": 0'`)
	if n := next.requests(t, "readlink") - links; n > 10 {
		t.Errorf("%d requests for the target of a symlink", n)
	}
}

func TestPinsEndByUnpinAndByFailure(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	must(t, os.Chmod(binaries, 0o755))
	must(t, os.Chmod(c.dir, 0o755))
	m := c.mount(t, "disk-cache="+filepath.Join(c.dir, "cache"), "disk-cache-size=64M")
	command(t, m.dir, "env", "PATH="+binaries+":"+os.Getenv("PATH"), "sh", "-ec", featureShell+`
		bytes() { dfs cache status -o json | grep $1_bytes | tr -dc 0-9; }
		dfs policy set . copies=1; head -c 100K /dev/urandom >small; yes | head -c 66M >large
		dfs cache warm --pin small
		fails 'is full' dfs cache warm --pin small large
		fails 'only root' user 1000 dfs cache unpin
		dfs cache status; test $(bytes pinned) -gt 100000; test $(bytes pinned) -lt 200000
		dfs cache unpin; test $(bytes pinned) = 0; test $(bytes used) -gt 100000`)
}
