package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/base/virtualtime"
	"dfs/internal/protocol/format"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
	"dfs/proto/volumepb"
)

const lowestRate = 100 << 10

func (c *Cluster) setRate(kind adminpb.RateLimit_Kind, name string, read, write, operations uint64) error {
	return c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errorOf(adminpb.NewRatesClient(conn).SetRate(ctx, &adminpb.SetRateRequest{Kind: kind, Name: []byte(name), Read: &read, Write: &write, Operations: &operations}))
	})
}

func (c *Cluster) rates() (rows []*adminpb.ListRatesReply_Row) {
	c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		reply, err := adminpb.NewRatesClient(conn).ListRates(ctx, &adminpb.ListRatesRequest{})
		rows = reply.GetRows()
		return err
	}))
	return rows
}

// rateTest runs a test in virtual time, with a tenant that has the lowest limits and a neighbour that has none.
func rateTest(t *testing.T, fn func(c *Cluster, tenant, neighbour user, limit func())) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true, Lag: time.Millisecond})
		cfg := c.clientConfig(2 * time.Second)
		cfg.Host = "tenant"
		fs, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		defer func() { c.ok(fs.Close()) }()
		fn(c, user{t, "tenant", fs}, user{t, "neighbour", c.Client()}, func() {
			c.ok(c.setRate(adminpb.RateLimit_CLIENT, "tenant", lowestRate, lowestRate, 1))
			time.Sleep(2 * time.Second)
		})
	})
}

func timeOf(fn func()) time.Duration {
	began := time.Now()
	fn()
	return time.Since(began)
}

// atOnce fails if a call takes longer than some round trips.
func (u user) atOnce(what string, fn func()) {
	u.t.Helper()
	if took := timeOf(fn); took > 50*time.Millisecond {
		u.t.Errorf("%s: %s has taken %v", u.name, what, took)
	}
}

// The tenant owes 20 s, which is ten times its timeout, and calls of each kind wait for that.
func TestNobodyElseWaitsForTheDebtOfALimitedClient(t *testing.T) {
	rateTest(t, func(c *Cluster, tenant, neighbour user, limit func()) {
		ctx, data := tenant.t.Context(), bytes.Repeat([]byte{7}, 2<<20)
		dir := tenant.mkdir(dfs.RootIno, "shared")
		f, session := tenant.file(dir, "log"), tenant.fs.Stats().Session
		limit()
		tenant.atOnce("the first write", func() { tenant.write(f, data, 0) })
		var waiting sync.WaitGroup
		waiting.Go(func() {
			if took := timeOf(func() { tenant.write(f, data[:1], int64(len(data))) }); took < 19*time.Second {
				tenant.t.Errorf("the second write has waited only %v", took)
			}
		})
		for i := range 20 {
			waiting.Go(func() { tenant.mkdir(dir, fmt.Sprint(i)) })
			waiting.Go(func() { tenant.write(f, data[:1], int64(i)) }) // as the parts of a direct write come
		}
		time.Sleep(10 * time.Millisecond)
		neighbour.atOnce("a snapshot", func() { c.snapshot("now") })
		tenant.atOnce("fsync", func() { tenant.ok("fsync", f.Fsync(ctx, true)) })
		neighbour.atOnce("a read of the tenant's file", func() { neighbour.contents(f.Ino(), data) })
		neighbour.atOnce("a change of the tenant's folder", func() { neighbour.create(dir, "mine") })
		tenant.atOnce("a lock", func() {
			tenant.ok("lock", f.SetLock(ctx, dfs.Lock{Kind: dfs.LockBytes, Type: dfs.LockAlone, End: 1, Owner: 1}, false))
		})

		stopped, stop := context.WithTimeout(ctx, 20*time.Millisecond)
		defer stop()
		tenant.atOnce("a call that its program ends", func() {
			if _, err := f.Write(stopped, data, 0); !errors.Is(err, context.DeadlineExceeded) {
				tenant.t.Errorf("got %v", err)
			}
		})
		time.Sleep(5 * time.Second)
		if row := c.rates()[0]; row.Now.Waited < 1 || row.Total.Write != float64(len(data)) || row.Sessions != 1 {
			tenant.t.Errorf("the list has %v", row)
		}
		waiting.Wait()
		if st := tenant.fs.Stats(); st.Session != session || st.Timeouts != (client.Timeouts{}) {
			tenant.t.Errorf("session %v has become %v, with the timeouts %+v", session, st.Session, st.Timeouts)
		}
	})
}

// The second part of a system call has waited longer than a lease is kept for a part that does not come.
func TestRecallEndsTheWaitWithinAWriteAndSeesAllOfIt(t *testing.T) {
	rateTest(t, func(_ *Cluster, tenant, neighbour user, limit func()) {
		ctx, part := tenant.t.Context(), bytes.Repeat([]byte{7}, 1<<20)
		f := tenant.file(dfs.RootIno, "whole")
		limit()
		var call sync.WaitGroup
		var over atomic.Bool
		call.Go(func() {
			defer over.Store(true)
			for i := range int64(3) {
				tenant.ok("write", errorOf(f.WritePart(ctx, part, i<<20, func() bool { return !over.Load() })))
			}
		})
		time.Sleep(5 * time.Second)
		neighbour.atOnce("stat", func() {
			if size := neighbour.lookup(dfs.RootIno, "whole").Size; size != 3<<20 {
				neighbour.t.Errorf("the neighbour sees %d bytes", size)
			}
		})
		call.Wait()
		// The next call pays, up to a bound, however often the neighbour looks.
		over.Store(false)
		call.Go(func() {
			for ; !over.Load(); time.Sleep(500 * time.Millisecond) {
				neighbour.attr(f.Ino())
			}
		})
		if took := timeOf(func() { tenant.write(f, part, 0) }); took < 14*time.Second || took > 21*time.Second {
			tenant.t.Errorf("the next write has waited %v", took)
		}
		over.Store(true)
		call.Wait()
	})
}

// A read that waits has its page locked, and a recall must drop the other pages of that file.
func TestWaitingReadHoldsUpNoRecall(t *testing.T) {
	rateTest(t, func(_ *Cluster, tenant, neighbour user, limit func()) {
		f := neighbour.file(dfs.RootIno, "mapped")
		neighbour.put(f, make([]byte, 2<<20), 0)
		k := boot(tenant, f.Ino())
		k.load(0)
		limit()
		tenant.ok("read", errorOf(k.file.Read(tenant.t.Context(), make([]byte, 1<<20), 1<<20)))
		loaded := make(chan byte)
		began := time.Now()
		go func() { loaded <- k.load(512 << 10) }()
		time.Sleep(time.Second)
		neighbour.atOnce("a write", func() { neighbour.put(f, []byte{9}, 512<<10) })
		if got := <-loaded; got != 9 || time.Since(began) < 9*time.Second {
			t.Errorf("the page has %d after %v", got, time.Since(began))
		}
	})
}

// writeRate returns the bytes a second with which some users write together.
func writeRate(users ...user) float64 {
	const each = 1 << 20
	var all sync.WaitGroup
	return float64(len(users)*each) / timeOf(func() {
		for _, u := range users {
			f := u.file(u.fs.Root(), fmt.Sprint(u.fs.Stats().Session, time.Now().UnixNano()))
			all.Go(func() {
				for off := 0; off < each; off += 16 << 10 {
					u.write(f, make([]byte, 16<<10), int64(off))
				}
			})
		}
		all.Wait()
	}).Seconds()
}

func wantRate(t *testing.T, got, want float64) {
	t.Helper()
	if got < 0.85*want || got > 1.15*want {
		t.Errorf("%.0f bytes a second, want %.0f", got, want)
	}
}

func TestVolumeHasTheRateOfItsClassOnAllNodes(t *testing.T) {
	volumesTest(t, Options{}, func(t *testing.T, c *Cluster, k *controller) {
		req := &volumepb.CreateVolumeRequest{Name: "pvc-17", Claim: "shop/uploads", Bytes: 1 << 30, WriteRate: 100}
		refuses(t, errorOf(k.CreateVolume(t.Context(), req)), codes.InvalidArgument, "give a unit")
		if len(k.list()) > 0 {
			t.Error("the refused volume exists")
		}
		req.WriteRate = 2 * lowestRate
		v, free := k.create(req), k.plain("free")
		a, b, other := k.pod(t, v.Id, "node-1"), k.pod(t, v.Id, "node-2"), k.pod(t, free, "node-1")
		wantRate(t, writeRate(a, b), 2*lowestRate)
		if rate := writeRate(other); !v.RateLimited || rate < 20*lowestRate {
			t.Errorf("another volume of the node gets %.0f bytes a second; the reply was %v", rate, v)
		}
		for _, name := range []string{"pvc-17", v.Id, "shop/uploads", " Uploads "} {
			c.ok(c.setRate(adminpb.RateLimit_VOLUME, name, 0, lowestRate, 0))
		}
		refuses(t, c.setRate(adminpb.RateLimit_VOLUME, "pvc-18", 0, lowestRate, 0), codes.NotFound, "dfs volumes list")
		k.create(req) // a repeated call leaves the admin's rate
		c.Kill(c.Leader())
		time.Sleep(15 * time.Second)
		wantRate(t, writeRate(a, b), lowestRate)

		c.ok(errors.Join(a.fs.Close(), b.fs.Close()))
		if k.delete(v.Id); len(c.rates()) > 0 {
			t.Errorf("the limit has outlived its volume: %v", c.rates())
		}
	})
}

func TestClientIsLimitedByTheNameOfItsToken(t *testing.T) {
	volumesTest(t, Options{Masters: 1}, func(t *testing.T, c *Cluster, _ *controller) {
		token := c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}, Name: []byte("acme")})
		c.ok(c.setRate(adminpb.RateLimit_CLIENT, "ACME", 0, 2*lowestRate, 0)) // before its first mount
		var mounts []user
		for range 2 {
			keys, err := c.join(auth.Mount, token)
			c.ok(err)
			fs, err := c.dialAs(keys)
			c.ok(err)
			defer fs.Close()
			mounts = append(mounts, user{t, "acme", fs})
		}
		wantRate(t, writeRate(mounts...), 2*lowestRate)
		refuses(t, c.setRate(adminpb.RateLimit_CLIENT, "test:/test", 0, lowestRate, 0), codes.NotFound, "use --client 'acme'")
		refuses(t, c.setRate(adminpb.RateLimit_CLIENT, "chunk-1", 0, lowestRate, 0), codes.NotFound, "dfs auth list")
		refuses(t, c.setRate(adminpb.RateLimit_KEY, "acme", 0, 0, 1), codes.NotFound, "dfs s3 key list")
		refuses(t, c.setRate(adminpb.RateLimit_CLIENT, " ", 0, 0, 1), codes.InvalidArgument, "empty")
		if waited := c.metric("rate_waited_seconds_total"); waited < 10 || c.metric("rate_limit") != 2*lowestRate {
			t.Errorf("the metrics have a limit of %v, and waits of %v s", c.metric("rate_limit"), waited)
		}
	})
}

func TestFirstRateRaisesTheLevelAndOlderClientsAreNamed(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := Start(t, Options{Masters: 1, Mem: true, Level: format.RateLimits - 1})
		level := func() uint32 {
			st, err := c.Status()
			c.ok(err)
			return st.Level
		}
		var session uint64
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			reply, err := metapb.NewMetaClient(conn).OpenSession(ctx, &metapb.OpenSessionRequest{Host: "old", Mountpoint: "/mnt", Nonce: 1})
			session = reply.GetSession()
			return err
		}))
		if c.ok(c.setRate(adminpb.RateLimit_CLIENT, "old", 0, 0, 0)); level() >= format.RateLimits {
			t.Error("the removal of no limit has raised the level")
		}
		c.ok(c.setRate(adminpb.RateLimit_CLIENT, "old", 0, 0, 10))
		c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errorOf(metapb.NewMetaClient(conn).Heartbeat(ctx, &metapb.HeartbeatRequest{Session: session}))
		}))
		if row := c.rates()[0]; level() < format.RateLimits || fmt.Sprint(row.Older) != "[old:/mnt]" || row.Sessions != 0 {
			t.Errorf("level %d, and %v", level(), row)
		}
	})
}
