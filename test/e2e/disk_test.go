package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/chunk"
)

// thinDisk is an ext4 whose blocks take room on another file system only once they are written. When that one is full,
// the kernel accepts writes here, and fails to write them back.
type thinDisk struct {
	outer, dir string
	device     string
}

func newThinDisk(t *testing.T) *thinDisk {
	t.Helper()
	for _, name := range []string{"mkfs.ext4", "losetup"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("this machine lacks %s", name)
		}
	}
	d := &thinDisk{outer: filepath.Dir(smallDisk(t, "outer", 64<<20)), dir: filepath.Join(t.TempDir(), "thin")}
	mkdir(t, d.dir)
	image := filepath.Join(d.outer, "image")
	must(t, os.WriteFile(image, nil, 0o600))
	must(t, os.Truncate(image, 256<<20))
	command(t, "", "mkfs.ext4", "-q", "-J", "size=4", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
	d.device = strings.TrimSpace(command(t, "", "losetup", "--find", "--show", image))
	t.Cleanup(func() {
		_ = unix.Unmount(d.dir, 0)
		if out, err := exec.Command("losetup", "--detach", d.device).CombinedOutput(); err != nil {
			t.Errorf("losetup --detach %s: %v: %s", d.device, err, out)
		}
	})
	must(t, unix.Mount(d.device, d.dir, "ext4", 0, ""))
	return d
}

// fill leaves no room on the other file system, until release.
func (d *thinDisk) fill(t *testing.T) (release func()) {
	t.Helper()
	name := filepath.Join(d.outer, "filler")
	f, err := os.Create(name)
	must(t, err)
	for size := 1 << 20; size >= 4096; {
		if _, err := f.Write(make([]byte, size)); errors.Is(err, unix.ENOSPC) {
			size /= 2
		} else {
			must(t, err)
		}
	}
	must(t, f.Close())
	return func() { must(t, os.Remove(name)) }
}

// evict drops the kernel's cached pages of the disk. Bytes that the kernel failed to write back are gone then.
func (d *thinDisk) evict(t *testing.T) {
	t.Helper()
	must(t, unix.Unmount(d.dir, 0))
	must(t, unix.Mount(d.device, d.dir, "ext4", 0, ""))
}

// TestDiskThatWasFullForAMoment: a sync fails, and the next process finds the bytes in the kernel's memory. If it
// reports them to the masters, they must be on the disk.
func TestDiskThatWasFullForAMoment(t *testing.T) {
	d := newThinDisk(t)
	open := func() *chunk.Store {
		t.Helper()
		s, err := chunk.Open(chunk.Config{Dirs: []string{filepath.Join(d.dir, "data")}, Reserve: 1 << 20, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		must(t, err)
		return s
	}
	s := open()
	layout := dfs.DefaultLayout
	appendTo := func(seq uint64, off uint32) (uint32, error) {
		data := random(100_000, seq)
		return s.Append(chunk.Record{
			Chunk: dfs.MakeChunkID(layout, seq), Session: 1, Epoch: 1, Offset: off, RecordLen: uint32(len(data)), CRCs: dfs.PageCRCs(nil, data), Data: data,
		})
	}
	const chunks = 8
	ends := map[dfs.ChunkID]uint32{}
	for seq := range uint64(chunks) {
		end, err := appendTo(seq, dfs.FirstRecord)
		must(t, err)
		ends[dfs.MakeChunkID(layout, seq)] = end
	}
	release := d.fill(t)
	failed := 0
	for id, end := range ends {
		if _, err := appendTo(id.Seq(), end); err != nil {
			failed++
		}
	}
	if failed == 0 {
		t.Fatal("all was written to a disk without room: the test shows nothing")
	}
	must(t, s.Close())
	release()
	kept := 0
	for id, end := range ends {
		path, err := s.Path(id, 0)
		must(t, err)
		b, err := os.ReadFile(path)
		must(t, err)
		if len(bytes.Trim(b[min(int(end), len(b)):], "\x00")) > 0 {
			kept++
		}
	}
	if kept == 0 {
		t.Fatal("the kernel shows nothing of what it could not write: the test shows nothing")
	}

	s = open()
	reported := map[dfs.ChunkID]uint32{}
	s.List(func(i chunk.Info) bool {
		reported[i.Chunk] = i.End
		return true
	})
	t.Logf("%d appends failed, of %d the kernel showed the bytes", failed, kept)
	must(t, s.Close())
	d.evict(t)
	s = open()
	defer func() { must(t, s.Close()) }()
	for id, end := range ends {
		if reported[id] < end {
			t.Errorf("chunk %s: %d bytes were acknowledged, and %d are there", id, end, reported[id])
		}
		if err := s.Verify(id, reported[id], func(int) error { return nil }); err != nil {
			t.Errorf("%d bytes were reported: %v", reported[id], err)
		}
	}
}

// A daemon whose folder was removed says so and ends, or ends when it is asked to. The cluster goes on without it.
func TestDaemonsWhoseFoldersAreGoneEnd(t *testing.T) {
	c := newCluster(t, options{})
	m := c.mount(t)
	ends := func(p *process, why string) {
		t.Helper()
		must(t, eventually(30*time.Second, p.name+" ends", func() error {
			if p.alive() {
				return errors.New("it runs")
			}
			return nil
		}))
		if log, err := os.ReadFile(p.log); err != nil || !bytes.Contains(log, []byte(why)) {
			t.Errorf("%s does not say %q: %v, %s", p.name, why, err, lastLines(p.log, 3))
		}
	}
	remove := func(dir string) { // the daemon may make a file meanwhile
		t.Helper()
		must(t, eventually(10*time.Second, "the removal", func() error { return os.RemoveAll(dir) }))
	}
	remove(c.masterDir(2))
	ends(c.masters[2], "was removed while this master ran")
	remove(filepath.Join(c.dir, "chunk-3"))
	must(t, writeSynced(filepath.Join(m.dir, "f"), []byte("goes on")))
	begun := time.Now()
	must(t, c.chunks[2].stop())
	if took := time.Since(begun); took > 10*time.Second {
		t.Errorf("%s ended %v after it was asked to", c.chunks[2].name, took)
	}
}

// Another program has filled the daemons' disk to the last byte. They wait for room without using the processor, log
// little, and end when they are asked to. The cluster goes on.
func TestDaemonsOnFullDisksAreCalmAndEnd(t *testing.T) {
	var disks []string
	own := func(name string) string {
		data := smallDisk(t, name, 192<<20)
		disks = append(disks, filepath.Dir(data))
		return data
	}
	c := newCluster(t, options{
		masterDir: func(i int) string {
			if i == 2 {
				return own("master-3")
			}
			return filepath.Join(t.TempDir(), "data")
		},
		chunkDir: func(i int) string {
			if i == 2 {
				return own("chunk-3")
			}
			return filepath.Join(t.TempDir(), "data")
		},
	})
	m := c.mount(t)
	for _, disk := range disks {
		f, err := os.Create(filepath.Join(disk, "filler"))
		must(t, err)
		for err == nil {
			_, err = f.Write(make([]byte, 1<<16))
		}
		if !errors.Is(err, unix.ENOSPC) {
			t.Fatal(err)
		}
		must(t, f.Close())
	}
	for i := range 200 {
		must(t, writeSynced(filepath.Join(m.dir, fmt.Sprint("f", i)), random(20_000, uint64(i))))
	}
	full := []*process{c.masters[2], c.chunks[2]}
	before := make([]time.Duration, len(full))
	for i, p := range full {
		if p.alive() {
			before[i] = p.cpu(t)
		}
	}
	const watched = 3 * time.Second
	time.Sleep(watched)
	for i, p := range full {
		if p.alive() {
			if used := p.cpu(t) - before[i]; used > watched/4 {
				t.Errorf("%s used a processor for %v of %v, with nothing to do", p.name, used, watched)
			}
			begun := time.Now()
			err := p.stop()
			if took := time.Since(begun); took > 10*time.Second {
				t.Errorf("%s ended %v after it was asked to: %v", p.name, took, err)
			}
		} else if log := lastLines(p.log, 3); !strings.Contains(log, "no space left on device") {
			t.Errorf("%s has ended, and does not say why: %s", p.name, log)
		}
		if info, err := os.Stat(p.log); err != nil || info.Size() > 100_000 {
			t.Errorf("the log of %s: %d bytes, %v", p.name, info.Size(), err)
		}
	}
	must(t, writeSynced(filepath.Join(m.dir, "last"), []byte("goes on")))
}

// cpu is how long a process has used processors.
func (p *process) cpu(t *testing.T) time.Duration {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
	must(t, err)
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	ticks := 0
	for _, field := range fields[11:13] { // utime and stime
		n, err := strconv.Atoi(field)
		must(t, err)
		ticks += n
	}
	return time.Duration(ticks) * (time.Second / 100) // USER_HZ
}
