package drives

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/base/virtualtime"
	"dfs/internal/disk"
	"dfs/test/cluster"
)

const (
	mib  = 1 << 20
	step = 256 << 10 // bytes of each call
)

var (
	hdd = Model{Rate: 200 * mib, Seek: 8 * time.Millisecond}
	ssd = Model{Rate: 200 * mib, Seek: 50 * time.Microsecond}
)

// shape is the hardware of a cluster, and its storage policy.
type shape struct {
	model          Model
	masters        int // 0: one
	servers, disks int
	policy         string
	fast           int // of the servers have disks that take almost no time
}

// rig is a cluster on simulated drives. Its network and its processors take no time.
type rig struct {
	*cluster.Cluster
	shape
	t        *testing.T
	layout   dfs.Layout
	machines []*Machine
	made     int // files
}

func (s shape) run(t *testing.T, fn func(r *rig)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &rig{shape: s, t: t}
		r.Cluster = cluster.Start(t, cluster.Options{Masters: max(s.masters, 1), ChunkServers: s.servers, Disks: s.disks, Mem: true, RepairAfter: 10 * time.Second, Drives: func() disk.FS {
			model := s.model
			if len(r.machines) < s.fast {
				model = Model{Rate: 4000 * mib}
			}
			r.machines = append(r.machines, New(model))
			return r.machines[len(r.machines)-1]
		}})
		var err error
		r.layout, err = dfs.ParseLayout(s.policy)
		r.ok(err)
		r.ok(r.Client().SetPolicy(t.Context(), dfs.Cred{}, dfs.RootIno, r.layout))
		fn(r)
	})
}

func (r *rig) ok(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// mount returns a new client, and empties the caches of the servers.
func (r *rig) mount() *client.FS {
	fs := r.Dial()
	time.Sleep(time.Second) // the answer to its first heartbeat drops cached extents
	for _, m := range r.machines {
		m.DropCaches()
		m.Reads.Store(0)
		m.ReadBytes.Store(0)
	}
	return fs
}

// result is what a workload has cost.
type result struct {
	client.Stats
	bytes, diskBytes, diskReads float64
	took                        time.Duration
}

func (x result) rate() float64 { return x.bytes / mib / x.took.Seconds() }

// measure runs programs at once on a new mount. Each moves so many bytes.
func (r *rig) measure(programs int, each int64, program func(fs *client.FS, i int)) (x result) {
	fs := r.mount()
	began := time.Now()
	var wg sync.WaitGroup
	for i := range programs {
		wg.Go(func() { program(fs, i) })
	}
	wg.Wait()
	x.bytes, x.took = float64(programs)*float64(each), time.Since(began)
	time.Sleep(time.Second) // for what is still being read ahead
	x.Stats = fs.Stats()
	for _, m := range r.machines {
		x.diskBytes += float64(m.ReadBytes.Load())
		x.diskReads += float64(m.Reads.Load())
	}
	r.ok(fs.Close())
	return x
}

// mark is the first bytes of each step of a file. The rest is zeros.
func mark(ino dfs.Ino, off int64) uint64 { return uint64(ino)<<40 + uint64(off) }

func (r *rig) create(fs *client.FS, name string) (*client.File, dfs.Ino) {
	f, attr, err := fs.Create(r.t.Context(), dfs.Cred{}, dfs.RootIno, name, 0o644, uint32(os.O_RDWR|os.O_CREATE))
	r.ok(err)
	return f, attr.Ino
}

func (r *rig) fill(f *client.File, ino dfs.Ino, from, to int64) {
	p := make([]byte, step)
	for off := from; off < to; off += step {
		binary.LittleEndian.PutUint64(p, mark(ino, off))
		_, err := f.Write(r.t.Context(), p, off)
		r.ok(err)
		time.Sleep(50 * time.Microsecond) // so that programs take turns
	}
}

// write writes and syncs new files at once.
func (r *rig) write(files int, each int64) ([]dfs.Ino, result) {
	inos := make([]dfs.Ino, files)
	r.made += files
	return inos, r.measure(files, each, func(fs *client.FS, i int) {
		f, ino := r.create(fs, fmt.Sprint(r.made-i))
		defer f.Release()
		r.fill(f, ino, 0, each)
		r.ok(f.Fsync(r.t.Context(), true))
		inos[i] = ino
	})
}

// visit reads and checks so many bytes at each of n places.
func (r *rig) visit(fs *client.FS, ino dfs.Ino, n, bytes int64, place func(i int64) int64) {
	f, err := fs.Open(r.t.Context(), dfs.Cred{}, ino, 0)
	r.ok(err)
	defer f.Release()
	p := make([]byte, bytes)
	for i := range n {
		off := place(i)
		got, err := f.Read(r.t.Context(), p, off)
		r.ok(err)
		for at := int64(0); at < bytes; at += step {
			if got != len(p) || binary.LittleEndian.Uint64(p[at:]) != mark(ino, off+at) {
				r.t.Fatalf("inode %d has wrong bytes at %d", ino, off+at)
			}
		}
		time.Sleep(50 * time.Microsecond)
	}
}

// read reads the first bytes of files at once.
func (r *rig) read(inos []dfs.Ino, each int64) result {
	return r.measure(len(inos), each, func(fs *client.FS, i int) {
		r.visit(fs, inos[i], each/step, step, func(i int64) int64 { return i * step })
	})
}

// ranges has each program read n different ranges of a file.
func (r *rig) ranges(ino dfs.Ino, size int64, programs int, n, bytes int64) result {
	apart := max(bytes, step)
	order := rand.New(rand.NewPCG(1, 2)).Perm(int(size / apart))
	return r.measure(programs, n*bytes, func(fs *client.FS, k int) {
		for _, at := range order[int64(k)*n:][:n] {
			r.visit(fs, ino, 1, bytes, func(int64) int64 { return int64(at) * apart })
		}
	})
}

// repair loses a server, and measures from the first restored byte to the last.
func (r *rig) repair() (x result) {
	written := func() (sum int64) {
		for _, m := range r.machines {
			sum += m.WrittenBytes.Load()
		}
		return sum
	}
	if r.Kill("chunk-1"); r.servers == r.layout.Width() {
		r.AddChunkServer()
	}
	var began time.Time
	for last, had := time.Now(), written(); time.Since(last) < 30*time.Second; time.Sleep(10 * time.Millisecond) {
		if more := written() - had; more >= step {
			if last = time.Now(); began.IsZero() {
				began = last
			}
			had, x.bytes, x.took = had+more, x.bytes+float64(more), last.Sub(began)
		}
	}
	return x
}
