package cluster

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/base/virtualtime"
	"dfs/meta/clients/lease"
)

var crowdSize = flag.Int("crowd", 0, "clients in the tests of crowds; 0: a few")

// crowd is many clients.
type crowd struct {
	clients  []*client.FS
	sessions atomic.Int64 // that they have opened
}

// newCrowd dials clients, which are closed with the test.
func newCrowd(tb testing.TB, c *Cluster, n int) *crowd {
	cr := &crowd{}
	cr.add(tb, n, c.clientConfig(healthyTimeout))
	return cr
}

func (cr *crowd) add(tb testing.TB, n int, cfg client.Config) {
	cfg.OnSession = func(dfs.SessionID) { cr.sessions.Add(1) }
	for range n {
		fs, err := client.Dial(tb.Context(), cfg)
		if err != nil {
			tb.Fatal(err)
		}
		cr.clients = append(cr.clients, fs)
		tb.Cleanup(func() { _ = fs.Close() })
	}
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

// memoryFor returns the memory of a master that grants so many leases.
func memoryFor(leases uint64) uint64 { return 4 * leases * lease.BytesEach }

func TestLeasesStayWithinTheMemoryOfTheLeader(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const most, clients = 128, 10
		c := Start(t, Options{Masters: 1, Mem: true, Memory: memoryFor(most)})
		maker, cr := user{t, "maker", c.Client()}, newCrowd(t, c, clients)
		for i := range most {
			maker.mkdir(dfs.RootIno, fmt.Sprint(i))
		}
		for _, mode := range []uint32{0o700, 0o711} {
			for i := range most {
				maker.set(maker.find(dfs.RootIno, fmt.Sprint(i)), client.SetAttr{Mode: &mode})
			}
			for _, fs := range cr.clients {
				u := user{t, "reader", fs}
				for i := range most {
					is(u, "the mode", u.lookup(dfs.RootIno, fmt.Sprint(i)).Mode&0o777, mode)
				}
				// A read that found room gets its lease, even if a prefetch took that room while it waited for a recall.
				if n := c.metric("leases"); n == 0 || n > most+clients {
					t.Fatalf("the leader has %v leases, and room for %d", n, most)
				}
			}
		}
		is(maker, "lost sessions", cr.lost(), 0)
		is(maker, "the bound in the metrics", c.metric("leases_limit"), most)
	})
}

// polledRate returns how many names a program makes in a second, while each client polls their folder.
func polledRate(tb testing.TB, writer *client.FS, cred dfs.Cred, cr *crowd, every, length, work time.Duration) float64 {
	dir, err := writer.Mkdir(tb.Context(), root, dfs.RootIno, fmt.Sprint(time.Now().UnixNano()), 0o755)
	if err != nil {
		tb.Fatal(err)
	}
	var made atomic.Int64
	var wg sync.WaitGroup
	defer wg.Wait()
	end := time.Now().Add(length)
	wg.Go(func() {
		cr.each(tb, func(i int, fs *client.FS) error {
			for time.Sleep(every * time.Duration(i) / time.Duration(len(cr.clients))); time.Now().Before(end); time.Sleep(every) {
				n := made.Load()
				if attr, err := fs.GetAttr(tb.Context(), dir.Ino); err != nil || int64(attr.Size) < n {
					return fmt.Errorf("%d of %d names, and the writer has session %v: %w", attr.Size, n, writer.Stats().Session, err)
				}
				if _, err := fs.Lookup(tb.Context(), root, dir.Ino, "done"); !errors.Is(err, dfs.ENOENT) {
					return fmt.Errorf("an absent name: %w", err)
				}
			}
			return nil
		})
	})
	for ; time.Now().Before(end); time.Sleep(work) {
		if _, err := writer.Mkdir(tb.Context(), cred, dir.Ino, fmt.Sprint(made.Load()), 0o755); err != nil {
			tb.Fatal(err)
		}
		made.Add(1)
	}
	return float64(made.Load()) / length.Seconds()
}

// writers has the credentials with which a client makes changes itself, and those with which the leader does.
var writers = map[string]dfs.Cred{"in-memory": root, "by-the-leader": {}}

// Each turn costs the writer round trips. With turns of 40 ms it would wait for most of the time.
func TestPollersLeaveAFarWriterHalfOfItsRate(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const lag, every, work = 15 * time.Millisecond, 200 * time.Millisecond, 2 * time.Millisecond
		wires := lagging(lag)
		wires["client"] = &Wire{lag: lag}
		c := Start(t, Options{Mem: true, Crowd: true, Wires: wires})
		writer, cr := c.Client(), newCrowd(t, c, 40)
		alone, polled := polledRate(t, writer, root, &crowd{}, every, 2*time.Second, work), polledRate(t, writer, root, cr, every, 6*time.Second, work)
		if t.Logf("%.0f changes a second alone, %.0f beside pollers", alone, polled); polled < alone/2 {
			t.Error("the pollers take more than half")
		}
	})
}

// The writer is faster than the leader, so it fills its change queue and uses up its inode numbers.
func TestPollersLeaveAFastWriterHalfOfItsRate(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const lag, every, work = 15 * time.Millisecond, 200 * time.Millisecond, 20 * time.Microsecond
		wires := lagging(lag)
		wires["client"] = &Wire{lag: lag}
		c := Start(t, Options{Masters: 1, Mem: true, Crowd: true, Wires: wires})
		writer, cr := c.Client(), newCrowd(t, c, 40)
		alone, polled := polledRate(t, writer, root, &crowd{}, every, time.Second, work), polledRate(t, writer, root, cr, every, 3*time.Second, work)
		if t.Logf("%.0f changes a second alone, %.0f beside pollers", alone, polled); polled < alone/2 {
			t.Error("the pollers take more than half")
		}
	})
}

func TestPollersLeaveAWriterHalfOfItsRate(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		n := cmp.Or(*crowdSize, 40)
		wires := lagging(time.Millisecond)
		wires["client"] = &Wire{lag: time.Millisecond}
		c := Start(t, Options{Mem: true, Crowd: true, Wires: wires})
		writer, cr := c.Client(), newCrowd(t, c, n)
		every := time.Duration(n) * time.Millisecond // a thousand polls a second
		for name, cred := range writers {
			alone := polledRate(t, writer, cred, &crowd{}, every, time.Second/2, time.Millisecond/2)
			polled := polledRate(t, writer, cred, cr, every, time.Second+2*every, time.Millisecond/2)
			if t.Logf("%s: %.0f changes a second alone, %.0f beside %d pollers", name, alone, polled, n); polled < alone/2 {
				t.Error("the pollers take more than half")
			}
		}
	})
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
