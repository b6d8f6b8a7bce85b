package disk_test

import (
	"bytes"
	"errors"
	iofs "io/fs"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"time"

	"dfs/internal/disk"
	"dfs/internal/disk/disktest"
)

func TestOS(t *testing.T) {
	disktest.Run(t, func(t *testing.T) (disk.FS, string) { return disk.OS(), t.TempDir() })
}

// TestKernelTellsWhatItHasEvicted fails where a filter of system calls forbids mincore. scripts/package-test runs it in the units.
func TestKernelTellsWhatItHasEvicted(t *testing.T) {
	f, err := disk.OS().Create(t.TempDir() + "/f")
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("x"), 0)
	synced := f.Sync()
	_, evicted := f.Evict()
	if err := errors.Join(err, synced, evicted, f.Close()); err != nil {
		t.Error(err)
	}
}

func TestMem(t *testing.T) {
	disktest.Run(t, func(t *testing.T) (disk.FS, string) { return disk.NewMem(), "/" })
}

func TestWatch(t *testing.T) {
	disktest.Run(t, func(t *testing.T) (disk.FS, string) { return disk.NewWatch(disk.NewMem()), "/" })
}

func create(t *testing.T, m *disk.Mem, name string, data []byte) disk.File {
	t.Helper()
	f, err := m.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	write(t, f, data, 0)
	return f
}

func write(t *testing.T, f disk.File, data []byte, off int64) {
	t.Helper()
	if _, err := f.WriteAt(data, off); err != nil {
		t.Fatal(err)
	}
}

func rng(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// Synced bytes are there after every crash. Other bytes are whole in some crashes, lost in others, and
// torn in the rest.
func TestCrashKeepsWhatWasSynced(t *testing.T) {
	m := disk.NewMem()
	f := create(t, m, "a", bytes.Repeat([]byte("o"), 8192))
	if err := errors.Join(f.Sync(), m.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	write(t, f, bytes.Repeat([]byte("n"), 4096), 4096)
	create(t, m, "b", nil)
	seen := map[string]bool{}
	for seed := range uint64(200) {
		c := m.Crash(rng(seed))
		got, err := disk.ReadFile(c, "a", 1<<20)
		if err != nil || len(got) != 8192 || bytes.Count(got[:4096], []byte("o")) != 4096 {
			t.Fatalf("seed %d: synced bytes are lost: %v", seed, err)
		}
		switch bytes.Count(got[4096:], []byte("n")) {
		case 0:
			seen["lost"] = true
		case 4096:
			seen["whole"] = true
		default:
			seen["torn"] = true
		}
		_, err = c.Stat("b")
		seen["name"] = seen["name"] || err == nil
		seen["no name"] = seen["no name"] || err != nil
	}
	for _, s := range []string{"lost", "whole", "torn", "name", "no name"} {
		if !seen[s] {
			t.Errorf("no crash in 200 had: %s", s)
		}
	}
	if got, err := disk.ReadFile(m, "a", 1<<20); err != nil || bytes.Count(got, []byte("n")) != 4096 {
		t.Fatalf("the crash changed the disk that goes on: %v", err)
	}
}

func TestMkdirSyncLasts(t *testing.T) {
	m := disk.NewMem()
	if err := disk.MkdirSync(m, "a/b/c"); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(20) {
		if info, err := m.Crash(rng(seed)).Stat("a/b/c"); err != nil || !info.Dir {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// image is a disk that is mounted on /var of a system image. The image refuses to sync.
type image struct{ disk.FS }

func (i image) Stat(name string) (disk.Info, error) {
	info, err := i.FS.Stat(name)
	if name != "/" {
		info.Device = 1
	}
	return info, err
}

func (i image) SyncDir(name string) error {
	if name == "/" {
		return syscall.EINVAL
	}
	return i.FS.SyncDir(name)
}

func TestMkdirSyncStaysOnItsFileSystem(t *testing.T) {
	m := disk.NewMem()
	if err := disk.MkdirSync(m, "/var"); err != nil {
		t.Fatal(err)
	}
	if err := m.MkdirAll("/var/lib"); err != nil { // as a process that was killed then
		t.Fatal(err)
	}
	if err := disk.MkdirSync(image{m}, "/var/lib/dfs"); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(20) {
		if info, err := m.Crash(rng(seed)).Stat("/var/lib/dfs"); err != nil || !info.Dir {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestCrashRenameIsOneStep(t *testing.T) {
	m := disk.NewMem()
	if err := disk.WriteFile(m, "d", []byte("old")); err != nil {
		t.Fatal(err)
	}
	f := create(t, m, "d.tmp", []byte("new"))
	if err := errors.Join(f.Sync(), m.SyncDir("/"), m.Rename("d.tmp", "d")); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(50) {
		c := m.Crash(rng(seed))
		got, err := disk.ReadFile(c, "d", 10)
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Stat("d.tmp")
		if string(got) == "new" != (err != nil) {
			t.Fatalf("seed %d: the target is %q, the source: %v", seed, got, err)
		}
	}
}

func TestCrashWithoutChanceForgetsAll(t *testing.T) {
	m := disk.NewMem()
	if err := disk.WriteFile(m, "a", []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(m.Link("a", "b"), m.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	f, err := m.OpenFile("b", os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	write(t, f, []byte("new"), 0)
	if err := errors.Join(m.Remove("a"), m.Link("b", "c")); err != nil {
		t.Fatal(err)
	}
	if err := m.Link("b", "c"); !errors.Is(err, iofs.ErrExist) {
		t.Fatalf("link over a name: %v", err)
	}
	c := m.Crash(nil)
	for name, want := range map[string]string{"a": "old", "b": "old", "c": ""} {
		if got, _ := disk.ReadFile(c, name, 10); string(got) != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	if _, free, err := c.Usage("/"); err != nil || free != 1<<40-3 {
		t.Errorf("%d bytes free, %v: a file with two names counts once", free, err)
	}
}

func TestLaterSyncDoesNotSaveWhatAFailedOneLost(t *testing.T) {
	m := disk.NewMem()
	f := create(t, m, "a", nil)
	if err := errors.Join(f.Sync(), m.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	disktest.Fail(t, m, "sync a times=1")
	lost := false
	for i := range 20 {
		write(t, f, bytes.Repeat([]byte("x"), 512), int64(i)*512)
	}
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("sync: %v", err)
	}
	if err := f.Sync(); err != nil {
		t.Fatalf("second sync: %v", err)
	}
	got, err := disk.ReadFile(m.Crash(rng(1)), "a", 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	lost = bytes.Count(got, []byte("x")) < 20*512
	if !lost {
		t.Fatal("all bytes of a failed sync were saved")
	}
}

func TestRules(t *testing.T) {
	m := disk.NewMem()
	f := create(t, m, "dir.log", nil)
	disktest.Fail(t, m, "write *.log err=ENOSPC after=2 times=1")
	for i, want := range []error{nil, nil, syscall.ENOSPC, nil} {
		if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, want) {
			t.Fatalf("write %d: %v, want %v", i, err, want)
		}
	}
	remove := disktest.Fail(t, m, "any * delay=20ms")
	start := time.Now()
	if err := f.Sync(); err != nil || time.Since(start) < 20*time.Millisecond {
		t.Fatalf("sync took %v: %v", time.Since(start), err)
	}
	remove()
	for _, bad := range []string{"", "sync", "fly *", "sync [", "sync * err=EWHAT", "sync * after=x", "sync * soon"} {
		if _, err := disk.ParseRule(bad); err == nil {
			t.Errorf("rule %q was taken", bad)
		}
	}
}

func TestCapacity(t *testing.T) {
	m := disk.NewMem()
	m.SetCapacity(10000)
	f := create(t, m, "a", make([]byte, 6000))
	if err := f.Allocate(0, 9000); err != nil {
		t.Fatal(err)
	}
	if err := f.Allocate(0, 10001); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("allocate: %v", err)
	}
	g := create(t, m, "b", make([]byte, 1000))
	if _, err := g.WriteAt([]byte("x"), 1000); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("write: %v", err)
	}
	if err := m.Remove("a"); err != nil {
		t.Fatal(err)
	}
	if _, free, err := m.Usage("/"); err != nil || free != 9000 {
		t.Fatalf("%d bytes free: %v", free, err)
	}
	if _, err := g.WriteAt([]byte("x"), 1000); err != nil {
		t.Fatal(err)
	}
}

// A killed process leaves what it has written. What it had not synced can still be lost.
func TestKillLeavesWhatWasWritten(t *testing.T) {
	m := disk.NewMem()
	if err := disk.MkdirSync(m, "/d"); err != nil {
		t.Fatal(err)
	}
	if err := disk.WriteFile(m, "/d/synced", []byte("synced")); err != nil {
		t.Fatal(err)
	}
	f, err := m.Create("/d/written")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("written"), 0); err != nil {
		t.Fatal(err)
	}
	next := m.Kill()
	if _, err := f.WriteAt([]byte("afterwards"), 0); err != nil {
		t.Fatal(err)
	}
	if err := m.Remove("/d/synced"); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"/d/synced": "synced", "/d/written": "written"} {
		if b, err := disk.ReadFile(next, name, 100); err != nil || string(b) != want {
			t.Errorf("%s after a kill: %q, %v", name, b, err)
		}
	}
	lost := 0
	for seed := range uint64(40) {
		c := next.Crash(rand.New(rand.NewPCG(seed, 1)))
		if b, err := disk.ReadFile(c, "/d/synced", 100); err != nil || string(b) != "synced" {
			t.Fatalf("synced after a crash: %q, %v", b, err)
		}
		if b, err := disk.ReadFile(c, "/d/written", 100); err != nil || string(b) != "written" {
			lost++
		}
	}
	if lost == 0 {
		t.Error("40 crashes lost nothing of what was not synced")
	}
}

// held is a file whose pages the kernel does not drop.
type held struct{ disk.File }

func (held) Evict() (bool, error) { return false, nil }

// Bytes of a failed write can be read, but no later sync saves them. After Secure all that can be read is
// on the disk.
func TestWhatIsReadAfterSecureLasts(t *testing.T) {
	for seed := range uint64(40) {
		sparse, keeps := seed%2 == 1, seed%4 > 1
		m := disk.NewMem()
		f := create(t, m, "a", nil)
		if err := errors.Join(f.Sync(), m.SyncDir("/")); err != nil {
			t.Fatal(err)
		}
		all := make([]byte, 2<<20+300)
		for _, at := range []int{100, 70_000, 1<<20 - 5, 2<<20 + 200} {
			copy(all[at:], bytes.Repeat([]byte("x"), 90))
		}
		write(t, f, all, 0)
		if err := m.Lose("a"); err != nil {
			t.Fatal(err)
		}
		next := m.Kill()
		g, err := next.OpenFile("a", os.O_RDWR)
		if err != nil {
			t.Fatal(err)
		}
		if keeps {
			g = held{g}
		}
		if err := disk.Secure(g, 0, int64(len(all)), sparse); err != nil {
			t.Fatalf("the error of the write before is not one of this: %v", err)
		}
		want, err := disk.ReadFile(next, "a", 4<<20)
		if err != nil || keeps && !bytes.Equal(want, all) {
			t.Fatalf("%d bytes can be read, %v", len(want), err)
		}
		next.Evict()
		for what, d := range map[string]*disk.Mem{"memory was needed": next, "a crash": next.Crash(rng(seed))} {
			got, err := disk.ReadFile(d, "a", 4<<20)
			if err != nil || !bytes.Equal(bytes.TrimRight(got, "\x00"), bytes.TrimRight(want, "\x00")) {
				t.Fatalf("seed %d, after %s: %d bytes differ from what was read, %v", seed, what, len(got), err)
			}
		}
	}
}

func TestSecureReportsADiskThatFails(t *testing.T) {
	for _, rule := range []string{"sync a", "write a", "read a"} {
		m := disk.NewMem()
		f := create(t, m, "a", []byte("x"))
		disktest.Fail(t, m, rule)
		if err := disk.Secure(held{f}, 0, 1, false); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: %v", rule, err)
		}
	}
}

func TestLostBytesAreReadUntilTheirMemoryIsNeeded(t *testing.T) {
	lost := false
	m := disk.NewMem()
	for i := range 20 {
		name := string(rune('a' + i))
		f := create(t, m, name, []byte("x"))
		if err := m.Lose(name); err != nil {
			t.Fatal(err)
		}
		if got, err := disk.ReadFile(m, name, 1); err != nil || string(got) != "x" {
			t.Fatalf("%q, %v", got, err)
		}
		if err := f.Sync(); !errors.Is(err, syscall.EIO) {
			t.Fatalf("the next sync does not tell: %v", err)
		}
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	m.Evict()
	for i := range 20 {
		got, err := disk.ReadFile(m, string(rune('a'+i)), 1)
		lost = lost || err != nil || string(got) != "x"
	}
	if !lost {
		t.Error("all that was not written back is there")
	}
}
