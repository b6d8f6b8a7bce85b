package drives

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

// The tests of this file log the figures of scripts/bench rates. With -table they run at its sizes.

// tenant returns a mount of the machine that limit slows. Without certificates, a client has the name of its machine.
func (r *rig) tenant() *client.FS {
	cfg, _ := r.Access("client")
	cfg.Host, cfg.CacheBytes = "tenant", 16*mib
	fs, err := client.Dial(r.t.Context(), cfg)
	r.ok(err)
	r.t.Cleanup(func() { r.ok(fs.Close()) })
	return fs
}

func (r *rig) limit(read, write, operations uint64) {
	r.ok(r.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminpb.NewRatesClient(conn).SetRate(ctx, &adminpb.SetRateRequest{Name: []byte("tenant"), Read: &read, Write: &write, Operations: &operations})
		return err
	}))
}

// loops runs programs that repeat a step until stop.
type loops struct {
	*rig
	ctx    context.Context
	cancel context.CancelFunc
	all    sync.WaitGroup
}

func (r *rig) loops() *loops {
	l := &loops{rig: r}
	l.ctx, l.cancel = context.WithCancel(r.t.Context())
	return l
}

// repeat pauses after each step, because a step that a cache answers takes no virtual time.
func (l *loops) repeat(pause time.Duration, step func(ctx context.Context, i int64) error) {
	l.all.Go(func() {
		for i := int64(0); l.ctx.Err() == nil; i++ {
			if err := step(l.ctx, i); err != nil && l.ctx.Err() == nil {
				l.t.Error(err)
				return
			}
			time.Sleep(pause)
		}
	})
}

func (l *loops) stop() {
	l.cancel()
	l.all.Wait()
}

// writes appends to a new file, and counts the bytes.
func (l *loops) writes(fs *client.FS, each int64, pause time.Duration, count *atomic.Int64) {
	l.made++
	f, _ := l.create(fs, fmt.Sprint("flood-", l.made))
	l.t.Cleanup(func() { f.Release() })
	p := make([]byte, each)
	l.repeat(pause, func(ctx context.Context, i int64) error {
		n, err := f.Write(ctx, p, i*each)
		count.Add(int64(n))
		return err
	})
}

// reads reads a file that is larger than the mount's cache again and again.
func (l *loops) reads(fs *client.FS, ino dfs.Ino, size, each int64, pause time.Duration, count *atomic.Int64) {
	f, err := fs.Open(l.ctx, dfs.Cred{}, ino, 0)
	l.ok(err)
	l.t.Cleanup(func() { f.Release() })
	p := make([]byte, each)
	l.repeat(pause, func(ctx context.Context, i int64) error {
		n, err := f.Read(ctx, p, i*each%size)
		count.Add(int64(n))
		return err
	})
}

// asks makes one change after the other.
func (l *loops) asks(fs *client.FS, pause time.Duration, count *atomic.Int64) {
	l.made++
	f, ino := l.create(fs, fmt.Sprint("changed-", l.made))
	f.Release()
	l.repeat(pause, func(ctx context.Context, i int64) error {
		_, err := fs.SetAttr(ctx, dfs.Cred{}, ino, client.SetAttr{Mode: new(uint32(0o600 + i%2))})
		count.Add(1)
		return err
	})
}

// The limits are set while all mounts work. The first mount is modest, and the others get what it leaves.
func TestMountsTogetherStayWithinOneLimit(t *testing.T) {
	const size, each = 48 * mib, 16 << 10
	limits := [...]float64{1 * mib, 1 * mib, 64}
	for _, mounts := range []int{1, 3, 100} {
		t.Run(fmt.Sprint(mounts), func(t *testing.T) {
			shape{model: ssd, masters: 3, servers: 1, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
				inos, _ := r.write(1, size)
				var counts [3]atomic.Int64
				l := r.loops()
				defer l.stop()
				all := make([]*client.FS, mounts)
				for i := range all {
					all[i] = r.tenant()
				}
				for i, fs := range all {
					pause := time.Duration(mounts) * 4 * time.Millisecond // without limits they would use twice as much, or more
					if i == 0 && mounts > 1 {
						pause *= 20
					}
					l.reads(fs, inos[0], size, each, pause, &counts[0])
					l.writes(fs, each, pause, &counts[1])
					l.asks(fs, pause, &counts[2])
				}
				// used returns the shares of the limits that the programs get in the next seconds.
				used := func(seconds float64) (shares [3]float64) {
					for i := range counts {
						counts[i].Store(0)
					}
					time.Sleep(time.Duration(seconds * float64(time.Second)))
					for i := range shares {
						shares[i] = float64(counts[i].Load()) / seconds / limits[i]
					}
					return shares
				}
				within := func(when string, shares [3]float64, least float64) {
					t.Logf("%d mounts, %s: %.0f %% of the limit for reads, %.0f %% for writes, %.0f %% for operations", mounts, when, 100*shares[0], 100*shares[1], 100*shares[2])
					if slices.Min(shares[:]) < least || slices.Max(shares[:]) > 1.1 {
						t.Errorf("want %v to 1.1 of each", least)
					}
				}
				if free := used(1); slices.Min(free[:]) < 1.3 {
					t.Fatalf("without limits the programs use only %.2f of them", free)
				}
				r.limit(uint64(limits[0]), uint64(limits[1]), uint64(limits[2]))
				time.Sleep(3 * time.Second)
				within("10 s from the third second on", used(10), 0.9)
				r.Kill(r.Leader())
				within("10 s with an election", used(10), 0.2) // the requests for new leases count too
				if *table {
					within("the next 10 s", used(10), 0.9)
				}
				r.limit(0, 0, 0)
				time.Sleep(2 * time.Second)
				if free := used(1); slices.Min(free[:]) < 1.3 {
					t.Errorf("after the removal of the limits the programs use only %.2f of them", free)
				}
			})
		})
	}
}

// commits returns the 99th percentile of a database's fsync.
func (r *rig) commits(f *client.File, n int) time.Duration {
	took, page := make([]time.Duration, n), make([]byte, 8<<10)
	for i := range took {
		_, err := f.Write(r.t.Context(), page, int64(i*len(page)))
		r.ok(err)
		began := time.Now()
		r.ok(f.Fsync(r.t.Context(), true))
		took[i] = time.Since(began)
		time.Sleep(time.Duration(1+i%7) * time.Millisecond)
	}
	slices.Sort(took)
	return took[n*99/100]
}

// A backup job reads four files and writes four, on the three disks that have the database too.
func TestDatabaseBesideALimitedFlood(t *testing.T) {
	models, commits, limit := map[string]Model{"hard disks": hdd}, 500, uint64(2*mib) // few samples need a wider margin
	if *table {
		models["SSDs"], commits, limit = ssd, 1000, 5*mib
	}
	for name, model := range models {
		shape{model: model, servers: 3, disks: 1, policy: "copies=3"}.run(t, func(r *rig) {
			const size = 16 * mib
			inos, _ := r.write(4, size)
			db, _ := r.create(r.Client(), "db")
			defer db.Release()
			alone := r.commits(db, commits)

			fs, l := r.tenant(), r.loops()
			defer l.stop()
			r.limit(limit, limit, 0)
			time.Sleep(2 * time.Second)
			var moved atomic.Int64
			for _, ino := range inos {
				l.reads(fs, ino, size, step, time.Millisecond, &moved)
				l.writes(fs, step, time.Millisecond, &moved)
			}
			l.repeat(100*time.Millisecond, func(context.Context, int64) error {
				for _, m := range r.machines {
					m.DropCaches()
				}
				return nil
			})
			began := time.Now()
			limited := r.commits(db, commits)
			r.atLeast("MiB/s of the flood", float64(moved.Load())/mib/time.Since(began).Seconds(), 0.9*2*float64(limit)/mib)
			r.limit(0, 0, 0)
			time.Sleep(time.Second)
			flooded := r.commits(db, 5)
			t.Logf("%s, the 99th percentile of fsync: %v alone, %v beside the limited flood; without the limit up to %v", name, alone, limited, flooded)
			if model == hdd && (limited > 2*alone || flooded < limited) {
				t.Error("want at most twice the time alone, and a flood that needs the limit")
			}
		})
	}
}
