package e2e

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

var adminLine = regexp.MustCompile(`msg=admin address=(\S+)`)

// metrics reads the counters of a mount.
func (m *mount) metrics(t *testing.T) []byte {
	t.Helper()
	log, err := os.ReadFile(m.log)
	must(t, err)
	found := adminLine.FindAllSubmatch(log, -1) // one for each process of the mount
	if found == nil {
		t.Fatalf("%s tells no admin address", m.name)
	}
	resp, err := http.Get(fmt.Sprintf("http://%s/metrics", found[len(found)-1][1]))
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	return text
}

// requests counts the requests of one kind that the kernel has sent to a mount.
func (m *mount) requests(t *testing.T, op string) int {
	t.Helper()
	n := regexp.MustCompile(`dfs_fuse_request_seconds_count\{op="` + op + `"\} (\d+)`).FindSubmatch(m.metrics(t))
	if n == nil {
		t.Fatalf("no count of %s requests", op)
	}
	count, err := strconv.Atoi(string(n[1]))
	must(t, err)
	return count
}

// allRequests counts all requests that the kernel has sent to a mount.
func (m *mount) allRequests(t *testing.T) (sum int) {
	for _, n := range regexp.MustCompile(`dfs_fuse_request_seconds_count\{op="\w+"\} (\d+)`).FindAllSubmatch(m.metrics(t), -1) {
		count, err := strconv.Atoi(string(n[1]))
		must(t, err)
		sum += count
	}
	return sum
}

// Programs look at files and read them a second time without a request to the mount, also files that another
// mount has made.
func TestWarmLooksAndReadsSendNoRequest(t *testing.T) {
	c := shared.get(t)
	m, other := c.mount(t), c.mount(t)
	mkdir(t, filepath.Join(other.dir, "warm", "sub"))
	data := random(1<<20, 5)
	must(t, os.WriteFile(filepath.Join(other.dir, "warm", "sub", "f"), data, 0o644))
	name := filepath.Join(m.dir, "warm", "sub", "f")
	f, err := os.Open(name)
	must(t, err)
	defer f.Close()
	got := make([]byte, len(data))
	look := func() {
		for range 50 {
			info, err := os.Stat(name)
			if err != nil || info.Size() != int64(len(data)) {
				t.Fatalf("%v, %v", info, err)
			}
			if _, err := os.Stat(name + " that is not there"); !os.IsNotExist(err) {
				t.Fatal(err)
			}
			if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("other bytes, %v", err)
			}
		}
	}
	// The kernel's caches expire after some seconds, then it asks once. A few tries avoid that moment.
	must(t, eventually(20*time.Second, "looks and reads without a request", func() error {
		look()
		before := m.allRequests(t)
		look()
		if n := m.allRequests(t) - before; n != 0 {
			return fmt.Errorf("%d requests for 150 system calls", n)
		}
		return nil
	}))
}

// A program opens a file again, or another mount writes it. The kernel still has the names of all other files.
func TestNamesStayKnownWhenFilesChange(t *testing.T) {
	const files = 300
	c := shared.get(t)
	m, other := c.mount(t), c.mount(t)
	name := func(m *mount, i int) string { return filepath.Join(m.dir, "kept-names", fmt.Sprint(i)) }
	mkdir(t, filepath.Join(m.dir, "kept-names"))
	for i := range files {
		must(t, os.WriteFile(name(m, i), []byte("one"), 0o644))
	}
	changes := map[string]func(i int){
		"opened again": func(i int) {
			for range 2 {
				_, err := os.ReadFile(name(m, i))
				must(t, err)
			}
		},
		"written by another mount": func(i int) { must(t, os.WriteFile(name(other, i), []byte("two"), 0o644)) },
	}
	for what, change := range changes {
		// Names of a shared folder expire each second, then the kernel asks once. Forgetting them at each change makes ten lookups.
		must(t, eventually(20*time.Second, "names that stay known", func() error {
			for i := range files {
				_, err := os.Stat(name(m, i))
				must(t, err)
			}
			before, began := m.requests(t, "lookup"), time.Now()
			for i := range 10 {
				change(i)
				for k := range files {
					_, err := os.Stat(name(m, k))
					must(t, err)
				}
			}
			expiries := min(int(time.Since(began)/time.Second), 4)
			if n := m.requests(t, "lookup") - before; n >= files*(1+expiries) {
				return fmt.Errorf("%d names were looked up after 10 files were %s", n, what)
			}
			return nil
		}))
	}
}

func TestKernelKeepsWhatItsMountHasWritten(t *testing.T) {
	m := shared.get(t).mount(t)
	name := filepath.Join(m.dir, "own-pages")
	data := random(4<<20, 1)
	f, err := os.Create(name)
	must(t, err)
	defer f.Close()
	_, err = f.Write(data)
	must(t, err)
	before, err := f.Stat()
	must(t, err)
	time.Sleep(2 * time.Millisecond) // the next write gets another time
	_, err = f.WriteAt(data[:5000], 1<<20)
	must(t, err)
	copy(data[1<<20:], data[:5000])
	must(t, f.Sync())
	after, err := os.Stat(name)
	must(t, err)
	if !after.ModTime().After(before.ModTime()) || after.Size() != int64(len(data)) {
		t.Errorf("%v with %d bytes after %v", after.ModTime(), after.Size(), before.ModTime())
	}
	if n := m.readsOf(t, func() { hasBytes(t, name, data) }); n != 0 {
		t.Errorf("%d requests for bytes that the kernel had", n)
	}
}

// Two mounts change one file in all ways that matter to the kernel's cache of its pages. After each change both
// read it, through old and new descriptors.
func TestPagesOfTwoMounts(t *testing.T) {
	c := shared.get(t)
	mounts := []*mount{c.mount(t), c.mount(t)}
	rng := rand.New(rand.NewPCG(7, uint64(os.Getpid())))
	const sizeMax = 1 << 20
	name := func(i int) string { return filepath.Join(mounts[i].dir, "shared-pages") }
	var model []byte
	must(t, os.WriteFile(name(0), nil, 0o644))
	open := make([]*os.File, len(mounts))
	for i := range mounts {
		var err error
		open[i], err = os.OpenFile(name(i), os.O_RDWR, 0)
		must(t, err)
		defer func() { open[i].Close() }()
	}
	put := func(off int, b []byte) {
		if end := off + len(b); end > len(model) {
			model = append(model, make([]byte, end-len(model))...)
		}
		copy(model[off:], b)
	}
	fixed := time.Unix(1_700_000_000, 123)
	for round := range 400 {
		who := rng.IntN(len(mounts))
		if rng.IntN(3) > 0 {
			who = round / 20 % len(mounts) // mostly one mount for a while, so that it has the lease
		}
		b := random(1+rng.IntN(100_000), rng.Uint64())
		off := rng.IntN(len(model) + 5000)
		what := ""
		switch rng.IntN(8) {
		case 0:
			what = "rewrites it"
			must(t, os.WriteFile(name(who), b, 0o644))
			model = bytes.Clone(b)
		case 1:
			what = "appends"
			f, err := os.OpenFile(name(who), os.O_WRONLY|os.O_APPEND, 0)
			must(t, err)
			_, err = f.Write(b)
			must(t, err)
			must(t, f.Close())
			model = append(model, b...)
		case 2:
			what = "truncates"
			must(t, open[who].Truncate(int64(off)))
			model = append(model, make([]byte, max(0, off-len(model)))...)[:off]
		case 3:
			what = "writes and sets an old time"
			_, err := open[who].WriteAt(b, int64(off))
			must(t, err)
			put(off, b)
			must(t, os.Chtimes(name(who), fixed, fixed))
		case 4:
			what = "opens anew and writes"
			must(t, open[who].Close())
			var err error
			open[who], err = os.OpenFile(name(who), os.O_RDWR, 0)
			must(t, err)
			_, err = open[who].WriteAt(b, int64(off))
			must(t, err)
			put(off, b)
		default:
			what = "writes"
			_, err := open[who].WriteAt(b, int64(off))
			must(t, err)
			put(off, b)
		}
		if len(model) > sizeMax {
			must(t, open[who].Truncate(sizeMax/2))
			model = model[:sizeMax/2]
		}
		for i := range mounts {
			info, err := open[i].Stat()
			must(t, err)
			if info.Size() != int64(len(model)) {
				t.Fatalf("round %d: mount %d %s: mount %d sees %d bytes, not %d", round, who, what, i, info.Size(), len(model))
			}
			got := make([]byte, len(model)+1)
			n, err := open[i].ReadAt(got, 0)
			if err != io.EOF || !bytes.Equal(got[:n], model) {
				t.Fatalf("round %d: mount %d %s: mount %d reads %d bytes, not the %d that are there (%v)", round, who, what, i, n, len(model), err)
			}
			if rng.IntN(4) == 0 {
				got, err := os.ReadFile(name(i))
				if err != nil || !bytes.Equal(got, model) {
					t.Fatalf("round %d: mount %d %s: mount %d opens it and reads other bytes (%v)", round, who, what, i, err)
				}
			}
		}
	}
}

// Two mounts write overlapping parts of one file, each larger than one request of the kernel. The overlap has
// the bytes of one of them, as a whole.
func TestOverlappingWritesAreWhole(t *testing.T) {
	c := shared.get(t)
	overlap(t, c.mount(t).dir, c.mount(t).dir)
}

// TestOverlappingWritesAreWholeWithoutPtrace: mounts of ordinary users, and those in containers, may not look
// into the writing programs.
func TestOverlappingWritesAreWholeWithoutPtrace(t *testing.T) {
	tool(t, "setpriv", "util-linux")
	c := shared.get(t)
	var dirs [2]string
	for i := range dirs {
		dirs[i], _ = detached(t, func(dir, pidFile string) *exec.Cmd {
			return exec.Command("setpriv", "--inh-caps=-sys_ptrace", "--bounding-set=-sys_ptrace",
				filepath.Join(binaries, "dfs-mount"), "--pid-file", pidFile, strings.Join(c.addrs, ","), dir)
		})
		defer func() { must(t, umount(dirs[i], time.Minute)) }()
	}
	overlap(t, dirs[0], dirs[1])
}

// overlap writes to one file on two mounts.
func overlap(t *testing.T, dirs ...string) {
	t.Helper()
	rng := rand.New(rand.NewPCG(11, uint64(os.Getpid())))
	var files [2]*os.File
	for i := range files {
		var err error
		files[i], err = os.OpenFile(filepath.Join(dirs[i], "overlap"), os.O_RDWR|os.O_CREATE, 0o644)
		must(t, err)
		defer files[i].Close()
	}
	wins := map[byte]int{}
	for round := range 40 {
		var from, to [2]int
		var wg sync.WaitGroup
		for i := range files {
			from[i] = rng.IntN(2 << 20)
			to[i] = 3<<20 + rng.IntN(3<<20)
			data := bytes.Repeat([]byte{byte('a' + 2*(round%10) + i)}, to[i]-from[i])
			wg.Go(func() {
				if _, err := files[i].WriteAt(data, int64(from[i])); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		lo, hi := max(from[0], from[1]), min(to[0], to[1])
		for i := range files {
			got := make([]byte, hi-lo)
			_, err := files[i].ReadAt(got, int64(lo))
			must(t, err)
			if n := bytes.Count(got, got[:1]); n != len(got) {
				t.Fatalf("round %d, by mount %d: %d bytes of %d are like the first", round, i, n, len(got))
			}
			wins[(got[0]-'a')%2]++
		}
	}
	t.Logf("the last one was %v", wins)
}

// A direct write is visible to buffered reads, even if a program read the same bytes meanwhile.
func TestDirectWritesAreSeenByBufferedReads(t *testing.T) {
	m := shared.get(t).mount(t)
	name := filepath.Join(m.dir, "direct-and-buffered")
	const size = 1 << 20
	must(t, os.WriteFile(name, make([]byte, size), 0o644))
	direct, err := os.OpenFile(name, os.O_RDWR|unix.O_DIRECT, 0)
	must(t, err)
	defer direct.Close()
	buffered, err := os.Open(name)
	must(t, err)
	defer buffered.Close()
	var stop atomic.Bool
	var reader sync.WaitGroup
	defer reader.Wait()
	defer stop.Store(true)
	reader.Go(func() {
		for got := make([]byte, size); !stop.Load(); {
			if _, err := buffered.ReadAt(got, 0); err != nil {
				t.Error(err)
				return
			}
		}
	})
	raw := make([]byte, size+4096)
	aligned := raw[4096-int(uintptr(unsafe.Pointer(&raw[0]))%4096):][:size]
	got := make([]byte, size)
	for round := range 100 {
		for i := range aligned {
			aligned[i] = byte(round + 1)
		}
		_, err := direct.WriteAt(aligned, 0)
		must(t, err)
		_, err = buffered.ReadAt(got, 0)
		must(t, err)
		if !bytes.Equal(got, aligned) {
			t.Fatalf("round %d: old bytes after a write with O_DIRECT", round)
		}
	}
}
