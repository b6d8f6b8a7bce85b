package e2e

import (
	"encoding/binary"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A program maps a file that it has open with O_APPEND. Its stores land where it made them.
func TestStoresInAFileThatIsOpenToAppend(t *testing.T) {
	path := filepath.Join(folder(t), "f")
	must(t, os.WriteFile(path, make([]byte, 5000), 0o644))
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	must(t, err)
	defer f.Close()
	m, err := unix.Mmap(int(f.Fd()), 0, 5000, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	m[10] = 'x'
	must(t, unix.Msync(m, unix.MS_SYNC))
	must(t, unix.Munmap(m))
	got, err := os.ReadFile(path)
	if err != nil || len(got) != 5000 || got[10] != 'x' {
		t.Errorf("%d bytes, %q at 10, %v", len(got), got[10], err)
	}
}

// mapped is a file that is open and mapped on one mount.
type mapped struct {
	*os.File
	mem []byte
}

// mapOn makes a file of zeros and maps it on each of the mounts.
func mapOn(t *testing.T, name string, size int, mounts ...*mount) []mapped {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(mounts[0].dir, name), make([]byte, size), 0o644))
	all := make([]mapped, len(mounts))
	for i, m := range mounts {
		f, err := os.OpenFile(filepath.Join(m.dir, name), os.O_RDWR, 0)
		must(t, err)
		mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		all[i] = mapped{f, mem}
		t.Cleanup(func() {
			_ = unix.Munmap(mem)
			f.Close()
		})
	}
	return all
}

// A program that has mapped a file sees what another mount has written or stored, as soon as that call returns.
// So does a program that reads.
func TestMappingSeesWhatAnotherMountHasChanged(t *testing.T) {
	c := shared.get(t)
	const size = 20000
	files := mapOn(t, "mapped-change", size, c.mount(t), c.mount(t))
	rounds := 400
	if *full {
		rounds = 5000
	}
	word := make([]byte, 8)
	for round := range rounds {
		at := round * 56 % (size - 8)
		who := round / 3 % 2
		f, other := files[who], files[1-who]
		binary.BigEndian.PutUint64(word, uint64(round+1))
		how := "written"
		if round%2 == 0 {
			_, err := f.WriteAt(word, int64(at))
			must(t, err)
		} else {
			how = "stored"
			copy(f.mem[at:], word)
			must(t, unix.Msync(f.mem, unix.MS_SYNC))
		}
		for _, m := range []mapped{other, f} {
			if got := binary.BigEndian.Uint64(m.mem[at:]); got != uint64(round+1) {
				t.Fatalf("round %d: %d loaded of what mount %d has %s at %d", round, got, who, how, at)
			}
			got := make([]byte, 8)
			_, err := m.ReadAt(got, int64(at))
			must(t, err)
			if string(got) != string(word) {
				t.Fatalf("round %d: %x read of what mount %d has %s at %d", round, got, who, how, at)
			}
		}
	}
}

// Another mount reads what a program has stored, without an msync.
func TestReadersSeeWhatIsStoredElsewhere(t *testing.T) {
	c := shared.get(t)
	files := mapOn(t, "stored-and-read", 8192, c.mount(t), c.mount(t))
	for round := range 50 {
		// No other session has a lease when the kernel reads the page for the store.
		_, err := files[0].WriteAt([]byte{byte(round)}, 5000)
		must(t, err)
		files[0].mem[10] = byte(round + 1)
		var got [1]byte
		_, err = files[1].ReadAt(got[:], 10)
		must(t, err)
		if got[0] != byte(round+1) {
			t.Fatalf("round %d: %d read", round, got[0])
		}
	}
}

// Two mounts store in one page, each in its own bytes, in turn and at the same time. No store is lost.
func TestStoresOfTwoMountsInOnePage(t *testing.T) {
	c := shared.get(t)
	const size = 9000
	files := mapOn(t, "one-page", size, c.mount(t), c.mount(t))
	rounds := 300
	if *full {
		rounds = 3000
	}
	check := func(when string, want []byte) {
		t.Helper()
		for i := range files {
			got := make([]byte, size)
			_, err := files[i].ReadAt(got, 0)
			must(t, err)
			for at := range want {
				if got[at] != want[at] || files[i].mem[at] != want[at] {
					t.Fatalf("%s: mount %d reads %d at %d, and loads %d, not %d", when, i, got[at], at, files[i].mem[at], want[at])
				}
			}
		}
	}
	want := make([]byte, size)
	for round := range rounds {
		i, at := round%2, round*7%size
		if at%2 != i {
			at ^= 1
		}
		files[i].mem[at], want[at] = byte(round), byte(round)
		must(t, unix.Msync(files[i].mem, unix.MS_SYNC))
		if round%10 == 0 {
			check("in turn", want)
		}
	}
	check("in turn", want)
	var wg sync.WaitGroup
	for i := range files {
		wg.Go(func() {
			for round := range rounds {
				at := (2*round*7 + i) % size // size is even
				files[i].mem[at] = byte(round + 100)
				if files[i].mem[at] != byte(round+100) {
					t.Errorf("round %d: mount %d does not load what it has stored", round, i)
				}
				if round%3 == 0 {
					if err := unix.Msync(files[i].mem, unix.MS_SYNC); err != nil {
						t.Errorf("round %d: msync by mount %d: %v", round, i, err)
					}
				}
			}
			if err := unix.Msync(files[i].mem, unix.MS_SYNC); err != nil {
				t.Errorf("msync by mount %d: %v", i, err)
			}
		})
		for round := range rounds {
			want[(2*round*7+i)%size] = byte(round + 100)
		}
	}
	wg.Wait()
	check("at the same time", want)
}

// A program sees its own write in its mapping, even if another mount changes the page and other programs read
// it while the write waits for its lease.
func TestWriterLoadsWhatItHasWritten(t *testing.T) {
	c := shared.get(t)
	files := mapOn(t, "written-and-loaded", 4096, c.mount(t), c.mount(t))
	rounds := 150
	if *full {
		rounds = 3000
	}
	var stop atomic.Bool
	var writers, readers sync.WaitGroup
	for i, f := range files {
		readers.Go(func() {
			for !stop.Load() {
				if f.mem[100] != 0 {
					t.Error("what nobody has written is loaded")
				}
				runtime.Gosched()
			}
		})
		writers.Go(func() {
			for round := range rounds {
				if _, err := f.WriteAt([]byte{byte(round + 1)}, int64(i)); err != nil {
					t.Error(err)
				}
				if got := f.mem[i]; got != byte(round+1) {
					t.Errorf("round %d: mount %d loads %d, not what it has written", round, i, got)
				}
			}
		})
	}
	writers.Wait()
	stop.Store(true)
	readers.Wait()
}

// The process of a mount is killed again and again, while another mount works on the same pages. The mount
// comes back in time, and both mounts see what is stored and synced after that.
func TestKilledMountWithMappingsComesBack(t *testing.T) {
	c := shared.get(t)
	mounts := []*mount{c.mount(t), c.mount(t)}
	files := mapOn(t, "killed-and-mapped", 8192, mounts...)
	var stop atomic.Bool
	var programs sync.WaitGroup
	defer programs.Wait()
	defer stop.Store(true)
	for i, f := range files {
		programs.Go(func() {
			for round := byte(0); !stop.Load(); round++ {
				f.mem[i], f.mem[4096+i] = round, round
				_ = unix.Msync(f.mem, unix.MS_SYNC) // it reports a lost store
			}
		})
		programs.Go(func() {
			for round := byte(0); !stop.Load(); round++ {
				_, _ = f.WriteAt([]byte{round}, int64(10+i))
			}
		})
	}
	kills, late := 15, 0
	if *full {
		kills = 100
	}
	for i := range kills {
		start := time.Now()
		must(t, unix.Kill(mounts[0].worker(), unix.SIGKILL))
		must(t, answers(mounts[0].dir))
		if took := time.Since(start); took > comesBackIn {
			if late++; late > 1 || took > comesBackIn+stall { // once, the machine may be the cause
				t.Errorf("kill %d: back after %v", i, took)
			}
		}
	}
	stop.Store(true)
	programs.Wait()
	for _, f := range files {
		_ = unix.Msync(f.mem, unix.MS_SYNC)
		_ = f.Sync()
	}
	for round := range byte(50) {
		f, other := files[round%2], files[1-round%2]
		f.mem[100] = round + 1
		must(t, unix.Msync(f.mem, unix.MS_SYNC))
		if other.mem[100] != round+1 {
			t.Fatalf("round %d: %d loaded by mount %d", round, other.mem[100], 1-round%2)
		}
	}
}

func TestChmodAfterAStoreOpensNoOldVersion(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	f := mapOn(t, "box/f", 4096, c.mount(t))[0]
	must(t, f.Chmod(0o600))
	must(t, client.Put("box?versioning", []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")))
	f.mem[0] = 'x'
	must(t, f.Chmod(0o644))
	must(t, f.Sync())
	h, err := client.Do(io.Discard, http.MethodHead, "box/f", nil)
	must(t, err)
	_, err = client.Do(io.Discard, http.MethodDelete, "box/f?versionId="+h.Get("X-Amz-Version-Id"), nil)
	must(t, err)
	old, err := os.Stat(f.Name())
	if must(t, err); old.Mode() != 0o600 {
		t.Errorf("the old version has the mode %v", old.Mode())
	}
}
