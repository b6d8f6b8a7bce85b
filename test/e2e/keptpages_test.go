package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/meta"
)

// mapToRead opens and maps a file as a program does with a model. end closes it.
func mapToRead(t *testing.T, path string, size int) (mem []byte, end func()) {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	mem, err = unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	end = sync.OnceFunc(func() { _ = unix.Munmap(mem) })
	t.Cleanup(end)
	return mem, end
}

// readsOf counts the requests for bytes that the kernel sends while fn runs. Linux may reclaim any page, also with free
// memory. So each page that the machine has read again after that excuses one request.
func (m *mount) readsOf(t *testing.T, fn func()) int {
	t.Helper()
	before, reclaimed := m.requests(t, "read"), refaults(t)
	fn()
	reclaimed = refaults(t) - reclaimed
	return max(0, m.requests(t, "read")-before-reclaimed)
}

// refaults returns how many pages of files Linux has reclaimed and read again. Pages that a mount has invalidated do not count.
func refaults(t *testing.T) (n int) {
	t.Helper()
	_, _ = os.ReadFile("/proc/sys/vm/stat_refresh") // it adds up the counts of all processors; its error is about other counters
	b, err := os.ReadFile("/proc/vmstat")
	must(t, err)
	_, rest, _ := strings.Cut(string(b), "workingset_refault_file ")
	_, err = fmt.Sscan(rest, &n)
	must(t, err)
	return n
}

// hasBytes opens a file and compares it.
func hasBytes(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s has other bytes (%v)", path, err)
	}
}

// overwriteUnseen changes bytes and sets the times back, so that no attribute in the kernel shows the change.
func overwriteUnseen(t *testing.T, path string, b []byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	info, err := f.Stat()
	must(t, err)
	_, err = f.WriteAt(b, 0)
	must(t, errors.Join(err, f.Close(), os.Chtimes(path, time.Time{}, info.ModTime())))
}

// attributeChanges change a file and leave its bytes, its mtime and its name.
var attributeChanges = map[string]func(path string) error{
	"chmod":    func(p string) error { return errors.Join(os.Chmod(p, 0o600), os.Chmod(p, 0o644)) },
	"chown":    func(p string) error { return os.Chown(p, 7, 7) },
	"setfattr": func(p string) error { return unix.Setxattr(p, "user.a", []byte("b"), 0) },
	"ln, rm":   func(p string) error { return errors.Join(os.Link(p, p+".2"), os.Remove(p+".2")) },
	"mv":       func(p string) error { return errors.Join(os.Rename(p, p+".3"), os.Rename(p+".3", p)) },
}

// eachLevel runs a test on two mounts of a new cluster, and of one with the level of an upgraded cluster.
func eachLevel(t *testing.T, test func(t *testing.T, c *cluster, a, b *mount)) {
	for name, args := range map[string][]string{"new": nil, "upgraded": {"--format-level=5", "--snapshot-every=0"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, options{masters: 1, masterArgs: args})
			test(t, c, c.mount(t), c.mount(t, "metadata-cache=1M"))
		})
	}
}

// The kernel reads a file once, whatever happens to attributes, leases and neighbours. It reads again after a write.
func TestPagesStayWhileTheBytesAreTheSame(t *testing.T) {
	t.Parallel()
	eachLevel(t, func(t *testing.T, _ *cluster, a, b *mount) {
		data := random(2<<20, 1)
		on := func(m *mount, name string) string { return filepath.Join(m.dir, name) }
		for _, name := range []string{"log", "mapped", "closed"} {
			must(t, writeSynced(on(a, name), data))
		}
		mem, _ := mapToRead(t, on(b, "mapped"), len(data))
		look := func() {
			t.Helper()
			if !bytes.Equal(mem, data) {
				t.Fatal("the mapping has other bytes")
			}
			hasBytes(t, on(b, "mapped"), data)
			hasBytes(t, on(b, "closed"), data)
		}
		stays := func(what string) {
			t.Helper()
			if n := b.readsOf(t, look); n != 0 {
				t.Errorf("%d reads after %s", n, what)
			}
		}
		look()
		for range 4 {
			overwriteUnseen(t, on(a, "log"), []byte("line"))
			_, err := os.ReadFile(on(b, "log"))
			must(t, err)
		}
		stays("writes to a neighbour")
		for what, change := range attributeChanges {
			must(t, errors.Join(change(on(a, "mapped")), change(on(a, "closed"))))
			stays(what)
		}
		for what, change := range attributeChanges {
			must(t, errors.Join(change(on(a, "mapped")), change(on(a, "closed"))))
			copy(data, what)
			overwriteUnseen(t, on(a, "mapped"), data[:100])
			overwriteUnseen(t, on(a, "closed"), data[:100])
			if !bytes.Equal(mem, data) {
				t.Fatalf("the mapping has old bytes after %s and a write", what)
			}
			hasBytes(t, on(b, "closed"), data)
			stays("a write that the kernel has read")
		}
	})
}

// A data set has more files than the client has leases. The second epoch comes from the kernel, except for a changed file.
func TestPagesOutliveEvictedLeases(t *testing.T) {
	t.Parallel()
	eachLevel(t, func(t *testing.T, c *cluster, a, b *mount) {
		const files = 1200 // the client keeps 1,024
		name := func(m *mount, i int) string { return filepath.Join(m.dir, fmt.Sprint(i)) }
		var data [files][]byte
		for i := range files {
			data[i] = random(100, uint64(i))
			must(t, os.WriteFile(name(a, i), data[i], 0o644))
		}
		epoch := func() {
			for i := range files {
				hasBytes(t, name(b, i), data[i])
			}
		}
		epoch()
		data[0] = random(100, files)
		overwriteUnseen(t, name(a, 0), data[0])
		if n := b.readsOf(t, epoch); n > 1 {
			t.Errorf("%d reads in the second epoch, want 1", n)
		}
		c.do(t, "config", "set", fmt.Sprint("format-level=", meta.Level))
		for i := range 100 {
			must(t, os.Chmod(name(a, i), 0o600))
		}
		if n := b.readsOf(t, epoch); n != 0 {
			t.Errorf("%d reads after chmod", n)
		}
	})
}

// Attributes change all the time. A mapping and a new open still show each write as soon as it has returned.
func TestKeptPagesAreNeverOld(t *testing.T) {
	t.Parallel()
	eachLevel(t, func(t *testing.T, c *cluster, a, b *mount) {
		const size = 256 << 10
		third := c.mount(t)
		var stop atomic.Bool
		var changers sync.WaitGroup
		defer changers.Wait()
		defer stop.Store(true)
		for _, name := range []string{"mapped", "closed"} {
			must(t, writeSynced(filepath.Join(a.dir, name), make([]byte, size)))
			changers.Go(func() {
				for !stop.Load() {
					for what, change := range attributeChanges {
						if what == "mv" {
							continue
						}
						if err := change(filepath.Join(third.dir, name)); err != nil {
							t.Errorf("%s: %v", what, err)
							return
						}
					}
				}
			})
		}
		mem, _ := mapToRead(t, filepath.Join(b.dir, "mapped"), size)
		rounds := 15
		if *full {
			rounds = 2000
		}
		for round := range rounds {
			want := random(2*4096, uint64(round))
			overwriteUnseen(t, filepath.Join(a.dir, "mapped"), want)
			if !bytes.HasPrefix(mem, want) {
				t.Fatalf("round %d: the mapping has old bytes", round)
			}
			overwriteUnseen(t, filepath.Join(a.dir, "closed"), want)
			for range 2 {
				again, end := mapToRead(t, filepath.Join(b.dir, "closed"), size)
				if !bytes.HasPrefix(again, want) || !bytes.HasPrefix(mem, want) {
					t.Fatalf("round %d: old bytes after an open", round)
				}
				end()
			}
		}
	})
}

// Pages of open and of closed files outlive a leader. The new one recalls them before a write.
func TestPagesOutliveALeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	a, b := c.mount(t), c.mount(t)
	data := random(1<<20, 2)
	for _, name := range []string{"mapped", "closed"} {
		must(t, writeSynced(filepath.Join(a.dir, name), data))
	}
	mem, _ := mapToRead(t, filepath.Join(b.dir, "mapped"), len(data))
	look := func() {
		if !bytes.Equal(mem, data) {
			t.Fatal("the mapping has other bytes")
		}
		hasBytes(t, filepath.Join(b.dir, "closed"), data)
	}
	// On a busy machine, the leases may expire before the new leader is ready. The pages of the mapping go then.
	must(t, eventually(time.Minute, "pages that stay", func() error {
		look()
		next := c.masters[0]
		if c.leader(t) == next {
			next = c.masters[1]
		}
		c.do(t, "master", "transfer", next.name)
		must(t, os.Chmod(b.dir, 0o755)) // waits until both mounts have attached
		if n := b.readsOf(t, look); n != 0 {
			return fmt.Errorf("%d reads under the new leader", n)
		}
		return nil
	}))
	copy(data, "new")
	overwriteUnseen(t, filepath.Join(a.dir, "mapped"), data[:3])
	overwriteUnseen(t, filepath.Join(a.dir, "closed"), data[:3])
	look()
}
