package cluster

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/virtualtime"
)

var crowdSize = flag.Int("crowd", 0, "clients in the tests of crowds; 0: a few")

// crowd is many clients.
type crowd struct {
	clients  []*client.FS
	sessions atomic.Int64 // that they have opened
}

// newCrowd dials clients, which are closed with the test.
func newCrowd(tb testing.TB, c *Cluster, n int) *crowd {
	cr := &crowd{clients: make([]*client.FS, n)}
	for i := range n {
		cfg := c.clientConfig(healthyTimeout)
		cfg.OnSession = func(dfs.SessionID) { cr.sessions.Add(1) }
		fs, err := client.Dial(tb.Context(), cfg)
		if err != nil {
			tb.Fatal(err)
		}
		cr.clients[i] = fs
		tb.Cleanup(func() { _ = fs.Close() })
	}
	return cr
}

func (cr *crowd) lost() int { return int(cr.sessions.Load()) - len(cr.clients) }

// each calls fn for all clients at once.
func (cr *crowd) each(tb testing.TB, fn func(i int, fs *client.FS) error) {
	var wg sync.WaitGroup
	for i, fs := range cr.clients {
		wg.Go(func() {
			if err := fn(i, fs); err != nil {
				tb.Errorf("client %d: %v", i, err)
			}
		})
	}
	wg.Wait()
}

// election kills the leader beside a dead client that has only read, or has written too. It returns how long the last of n
// clients has waited for a read, and then for a change.
func election(t *testing.T, n int, deadWrites bool) (read, change time.Duration) {
	c := Start(t, Options{ChunkServers: 3, Mem: true})
	cr := newCrowd(t, c, n)
	cr.each(t, func(i int, fs *client.FS) error {
		return fs.WriteFile(t.Context(), root, fmt.Sprint("/", i), []byte("old"), 0o644)
	})
	dead, wire := c.cuttable(t, "dead")
	time.Sleep(time.Second)
	if dead.reads("/0", []byte("old")); deadWrites {
		dead.mkdir(dfs.RootIno, "dead")
	}
	wire.cut(true)
	c.Kill(c.Leader())
	began := time.Now()
	cr.each(t, func(i int, fs *client.FS) error {
		_, err := fs.ReadFile(t.Context(), dfs.Cred{}, fmt.Sprint("/", (i+1)%n))
		return err
	})
	read = time.Since(began)
	cr.each(t, func(i int, fs *client.FS) error {
		_, err := fs.Mkdir(t.Context(), root, dfs.RootIno, fmt.Sprint("d", i), 0o755)
		return err
	})
	change = time.Since(began)
	if time.Sleep(2 * time.Second); cr.lost() > 0 {
		t.Errorf("%d of %d clients have lost their sessions", cr.lost(), n)
	}
	return read, change
}

func TestDeadReaderAddsNothingToThePauseOfReads(t *testing.T) {
	t.Parallel()
	const lease = 5 * time.Second
	for _, n := range []int{3, cmp.Or(*crowdSize, 12)} {
		virtualtime.Test(t, func(t *testing.T) {
			read, change := election(t, n, false)
			if t.Logf("%d clients: reads after %v, changes after %v", n, read, change); read > lease || change < lease {
				t.Error("only changes must wait for the leases of the dead client")
			}
		})
	}
	virtualtime.Test(t, func(t *testing.T) {
		if read, _ := election(t, 3, true); read < lease {
			t.Errorf("reads were answered after %v, when a client that is cut off may still change files in memory", read)
		}
	})
}

// A client that is cut off uses its leases until they expire. Whatever it shows then, no other client may show something else.
func TestEarlyReadsAgreeWithAClientThatIsCutOff(t *testing.T) {
	t.Parallel()
	briefly := func(u user, fn func(ctx context.Context) error) bool {
		done, err := u.briefly(fn)
		return done && err == nil
	}
	for name, changes := range map[string]func(u user, ino dfs.Ino) bool{
		"chmod": func(u user, ino dfs.Ino) bool {
			mode := uint32(0o600)
			return briefly(u, func(ctx context.Context) error {
				_, err := u.fs.SetAttr(ctx, root, ino, client.SetAttr{Mode: &mode})
				return err
			})
		},
		"open to write": func(u user, ino dfs.Ino) bool {
			return briefly(u, func(ctx context.Context) error { _, err := u.fs.Open(ctx, root, ino, oRDWR); return err })
		},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			c := Start(t, Options{ChunkServers: 3, Mem: true})
			first, other := user{t, "first", c.dialNow()}, user{t, "other", c.Client()}
			ino := first.create(dfs.RootIno, "f")
			first.ok("close", first.fs.Close())
			other.mkdir(dfs.RootIno, "other")
			reader, wire := c.cuttable(t, "reader")
			time.Sleep(time.Second)
			reader.attr(ino) // under an exclusive lease
			wire.cut(true)
			c.Kill(c.Leader())
			time.Sleep(100 * time.Millisecond)
			if changes(reader, ino) {
				t.Errorf("%s: a client that the leader takes for a reader may change a file in memory", name)
			}
			for other.fs.Stats().Leases > 0 && !other.fs.Silent() { // until it has left the last leader
				time.Sleep(pollInterval)
			}
			if other.attr(ino); reader.fs.Silent() {
				t.Fatalf("%s: the read has waited for the reader", name)
			}
			mode := uint32(0o400)
			if other.set(ino, client.SetAttr{Mode: &mode}); !reader.fs.Silent() {
				t.Errorf("%s: a file has changed while the reader answers from memory", name)
			}
		})
	}
}

// BenchmarkScaleOverload has 50 clients ask the leader for changes without a pause. The first client has five times
// as many programs as each other one. It reports the processor time of all masters and clients for a change.
func BenchmarkScaleOverload(b *testing.B) {
	const clients, length = 50, 30 * time.Second
	used := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for _, programs := range []int{6, 60} {
		b.Run(fmt.Sprint("programs=", clients*programs), func(b *testing.B) {
			cr := newCrowd(b, Start(b, Options{Masters: 1}), clients)
			var made [clients]atomic.Int64
			before, began := used(), time.Now()
			cr.each(b, func(i int, fs *client.FS) error {
				dir, err := fs.Mkdir(b.Context(), root, dfs.RootIno, fmt.Sprint(i), 0o755)
				n := programs
				if i == 0 {
					n *= 5
				}
				errs := make([]error, n)
				var wg sync.WaitGroup
				for k := range n {
					wg.Go(func() {
						for j := 0; cmp.Or(err, errs[k]) == nil && time.Since(began) < length; j++ {
							_, errs[k] = fs.Mkdir(b.Context(), dfs.Cred{}, dir.Ino, fmt.Sprint(k, "-", j), 0o755)
							made[i].Add(1)
						}
					})
				}
				wg.Wait()
				return cmp.Or(err, cmp.Or(errs...))
			})
			var all float64
			for i := range made {
				all += float64(made[i].Load())
			}
			b.ReportMetric(float64((used()-before).Microseconds())/all, "cpu-µs/change")
			b.ReportMetric(all/time.Since(began).Seconds(), "changes/s")
			b.ReportMetric(float64(made[0].Load())*clients/all, "shares-of-the-first")
			b.ReportMetric(float64(cr.lost()), "lost-sessions")
		})
	}
}

func TestIdleClientHasNoConnectionToChunkServers(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		u, wire := c.cuttable(t, "A")
		connections := func() (n int) {
			wire.mu.Lock()
			defer wire.mu.Unlock()
			for l := range wire.conns {
				if strings.HasPrefix(l.RemoteAddr().String(), "chunk") {
					n++
				}
			}
			return n
		}
		f := u.file(dfs.RootIno, "f")
		u.syncs(f, []byte("old"), 0)
		is(u, "a connection to each server", connections() >= 3, true)
		time.Sleep(6*time.Minute + 30*time.Second) // the client seals its chunk first
		is(u, "the number of connections", connections(), 0)
		u.syncs(f, []byte("new"), 3)
		user{t, "B", c.Client()}.reads("/f", []byte("oldnew"))
		is(u, "the number of failures", u.fs.Stats().Append.ServerFails, 0)
	})
}
