package cluster

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/disk"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// The leader reaches the server, so it stays in the map, and each placement group has it.
func TestMountWritesAroundAServerThatOnlyItCannotReach(t *testing.T) {
	ec, err := dfs.EC(2, 2)
	if err != nil {
		t.Fatal(err)
	}
	for _, layout := range []dfs.Layout{dfs.DefaultLayout, ec} {
		for _, fault := range []pathFault{pathResets, pathDrops, pathDropsLarge} {
			t.Run(fmt.Sprint(layout, " ", fault), func(t *testing.T) {
				onPaths(t, Options{Masters: 1, ChunkServers: layout.Width()}, func(t *testing.T, c *Cluster, p *paths) {
					u := p.mount(t, c, "anna")
					c.ok(u.fs.SetPolicy(context.Background(), root, dfs.RootIno, layout))
					u.keepsWriting(time.Second, 5*time.Second)
					p.fail("anna", "chunk-1", fault)
					files := u.keepsWriting(25*time.Second, 3*time.Second)
					c.names("PEER_UNREACHABLE", "chunk server chunk-1", "anna")
					c.whole() // while the path still fails
					p.mend()
					c.forgets()
					c.readAll(files)
				})
			})
		}
	}
}

// The storage network of one machine is down, and its mount has a write that it cannot send.
func TestMountWithoutChunkServersHoldsNobodyUp(t *testing.T) {
	onPaths(t, Options{Masters: 1, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		a, b := p.mount(t, c, "anna"), p.mount(t, c, "bert")
		f := a.file(dfs.RootIno, "f")
		a.syncs(f, []byte("one"), 0)
		for _, s := range c.chunks {
			p.fail("anna", s.name, pathDrops)
		}
		a.write(f, []byte("two"), 3)
		began := time.Now()
		for range 3 {
			b.contents(f.Ino(), []byte("one"))
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(began); took > 15*time.Second {
			t.Errorf("the healthy mount has waited for %v", took)
		}
		p.mend()
		c.ok(f.Fsync(t.Context(), false))
		b.contents(f.Ino(), []byte("onetwo"))
	})
}

func TestStatusNamesAMountThatOthersWaitFor(t *testing.T) {
	onPaths(t, Options{Masters: 1, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		a, b := p.mount(t, c, "anna"), p.mount(t, c, "bert")
		f, thaw := a.file(dfs.RootIno, "f"), make(chan struct{})
		a.syncs(f, []byte("one"), 0)
		for _, s := range c.chunks {
			c.Disk(s.name).Fail(disk.Rule{Op: disk.OpSync, Path: "chunks/*/*", Do: func() { <-thaw }})
		}
		a.write(f, []byte("two"), 3)
		var reader sync.WaitGroup
		defer reader.Wait()
		defer close(thaw)
		reader.Go(func() { _, _ = b.fs.GetAttr(t.Context(), f.Ino()) }) // it only has to wait
		c.awaitStatus("WAITING_FOR_CLIENTS.*anna")
	})
}

// Only its old connections to the followers still carry the report, because a handshake needs large packets.
func TestStatusNamesAMountThatLosesAllLargePackets(t *testing.T) {
	onPaths(t, Options{Masters: 3, ChunkServers: 3, Security: metaserver.SecurityOffered}, func(t *testing.T, c *Cluster, p *paths) {
		a := p.mount(t, c, "anna")
		a.keepsWriting(5*time.Second, 5*time.Second)
		for _, name := range c.daemonNames() {
			p.fail("anna", name, pathDropsLarge)
			p.fail(name, "anna", pathDropsLarge)
		}
		var wg sync.WaitGroup
		defer time.Sleep(30 * time.Second) // the mount reconnects
		defer wg.Wait()
		defer p.mend()
		wg.Go(func() { _ = a.fs.WriteFile(t.Context(), root, "/f", content(1, 5000), 0o644) })
		wg.Go(func() { _, _ = a.fs.ReadDir(t.Context(), root, dfs.RootIno, 0, 1000, true) })
		time.Sleep(20 * time.Second)
		c.names("PEER_UNREACHABLE", "anna")
		time.Sleep(time.Minute)
		c.names("PEER_UNREACHABLE", "anna")
	})
}

func TestIdleLeaderWithoutChunkServersHandsOver(t *testing.T) {
	onPaths(t, Options{Masters: 3, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		leader := c.Leader()
		p.fail(leader, "chunk-1", pathDropsCalls)
		c.names("PEER_UNREACHABLE", leader, "chunk-1")
		if c.Leader() != leader {
			t.Error("one broken path has moved the leader")
		}
		p.fail(leader, "chunk-2", pathDropsCalls)
		p.fail(leader, "chunk-3", pathDropsCalls)
		if time.Sleep(30 * time.Second); c.Leader() == leader {
			t.Error("the leader stays")
		}
		p.mend()
		c.forgets()
	})
}

func TestOnlyMasterWithoutChunkServersCallsNoFileLost(t *testing.T) {
	onPaths(t, Options{Masters: 1, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		c.briefly(t, func(u user) { u.writeFile("/f", content(1, 5000)) })
		for _, s := range c.chunks {
			p.fail("master-1", s.name, pathDropsCalls)
		}
		if found, _ := c.check(&adminpb.CheckRequest{Quick: true, Lost: true}); len(found) != 1 || found[0].Kind != "doubtful" {
			t.Errorf("the check finds %v", found)
		}
		c.names("PEER_UNREACHABLE", "master-1", "chunk-1")
		p.mend()
		c.forgets()
	})
}

func TestLeaderWithoutChunkServersHandsOverForAReplay(t *testing.T) {
	onPaths(t, Options{Masters: 3, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		a, b, data := user{t, "A", c.Client()}, p.mount(t, c, "bert"), content(1, 10_000)
		time.Sleep(10 * time.Second)
		f, leader := a.file(dfs.RootIno, "wal"), c.Leader()
		for off := 0; off < len(data); off += 1000 {
			a.syncs(f, data[off:off+1000], int64(off))
		}
		a.fs.Abandon()
		for _, s := range c.chunks {
			p.fail(leader, s.name, pathDropsCalls)
		}
		b.contents(f.Ino(), data)
		c.names("PEER_UNREACHABLE", leader)
	})
}

// An idle client neither polls the masters during an election, nor keeps calling the dead one. With a thousand
// clients that would take the processor time which the election needs.
func TestFailoverCostsAClientFewCalls(t *testing.T) {
	inMemory(t, Options{Masters: 3}, func(t *testing.T, c *Cluster) {
		var dials atomic.Int64
		cfg := c.clientConfig(time.Minute)
		dial := cfg.Dialer
		cfg.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			dials.Add(1)
			return dial(ctx, addr)
		}
		fs, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		defer fs.Close()
		time.Sleep(5 * time.Second)
		dials.Store(0)
		c.Kill(c.Leader())
		c.ok(errorOf(fs.Mkdir(t.Context(), root, dfs.RootIno, "d", 0o755)))
		if time.Sleep(30 * time.Second); dials.Load() > 30 {
			t.Errorf("%d attempts to connect", dials.Load())
		}
	})
}

// names waits until one reason of the status has all these words.
func (c *Cluster) names(words ...string) {
	c.t.Helper()
	for end := time.Now().Add(40 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		for line := range strings.Lines(c.reasons()) {
			all := true
			for _, word := range words {
				all = all && strings.Contains(line, word)
			}
			if all {
				return
			}
		}
	}
	c.t.Fatalf("no reason has %q:\n%s", words, c.reasons())
}

// forgets requires a healthy status soon after a cure.
func (c *Cluster) forgets() {
	c.t.Helper()
	for end := time.Now().Add(20 * time.Second); c.statusNow().Health != "ok"; time.Sleep(time.Second) {
		if time.Now().After(end) {
			c.t.Fatalf("after the cure:\n%s", c.reasons())
		}
	}
}

// electionsDuring returns how many terms begin while fn runs.
func (c *Cluster) electionsDuring(fn func()) uint64 {
	before := c.statusNow().Term
	fn()
	return c.statusNow().Term - before
}

var securedPaths = Options{ChunkServers: 3, Security: metaserver.SecurityOffered}

func TestLeaderThatMostCannotUseHandsOver(t *testing.T) {
	for name, fail := range map[string]func(*paths){
		"no large packets": func(p *paths) { p.fail("*", "master-1", pathDropsLarge) },
		"cut from mounts": func(p *paths) {
			p.fail("anna", "master-1", pathDrops)
			p.fail("bob", "master-1", pathResets)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onPaths(t, securedPaths, func(t *testing.T, c *Cluster, p *paths) {
				anna := p.mount(t, c, "anna")
				p.mount(t, c, "bob")
				anna.keepsWriting(3*time.Second, 5*time.Second)
				is(anna, "elections", c.electionsDuring(func() {
					fail(p)
					anna.keepsWriting(15*time.Second, 15*time.Second)
					is(anna, "master-1 leads", c.Leader() == "master-1", false)
					c.names("master master-1", "dfs doctor")
				}), 1)
				p.mend()
				c.forgets()
			})
		})
	}
}

func TestOneMountThatIsCutFromTheLeaderGoesThroughAFollower(t *testing.T) {
	for _, fault := range []pathFault{pathResets, pathDrops, pathDropsLarge} {
		t.Run(string(fault), func(t *testing.T) {
			onPaths(t, securedPaths, func(t *testing.T, c *Cluster, p *paths) {
				anna, bob := p.mount(t, c, "anna"), p.mount(t, c, "bob")
				anna.keepsWriting(time.Second, 5*time.Second)
				is(anna, "elections", c.electionsDuring(func() {
					p.fail("anna", "master-1", fault)
					for i := range 100 { // a large request
						anna.mkdir(dfs.RootIno, fmt.Sprint("folder-", i))
					}
					for name, data := range anna.keepsWriting(15*time.Second, 10*time.Second) {
						bob.reads(name, data)
					}
					c.names("PEER_UNREACHABLE", "master master-1", "anna")
					p.mend()
					c.forgets()
					c.Kill("master-2") // it may have been the relay
					anna.keepsWriting(6*time.Second, time.Second)
				}), 0)
			})
		})
	}
}

// It reports in the name of each session and of other daemons, and has most of the sessions itself.
func TestLyingClientMovesNoLeader(t *testing.T) {
	onPaths(t, securedPaths, func(t *testing.T, c *Cluster, p *paths) {
		anna := p.mount(t, c, "anna")
		keys, err := c.join(auth.Mount, c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}, Seconds: 60}))
		c.ok(err)
		for range 3 {
			fs, err := c.dialAs(keys)
			c.ok(err)
			defer fs.Close()
		}
		pool := rpc.NewPool(c.Pool.Cluster(), c.dialer("liar"))
		defer pool.Close()
		pool.Secure(auth.NewRing(keys))
		conn, err := pool.ConnToMaster(c.masters[1].addr)
		c.ok(err)
		st, follower := c.statusNow(), metapb.NewFitnessClient(conn)
		is(anna, "elections", c.electionsDuring(func() {
			for range 4 {
				for _, s := range st.Sessions {
					c.ok(errorOf(follower.ReportPeers(t.Context(), &metapb.ReportPeersRequest{
						Mount: s.Id, Host: "liar\x1b" + strings.Repeat("x", 9999), Masters: c.Masters()[:1], Servers: []uint64{st.Servers[0].Id}, DoubtsLeader: true,
					})))
				}
				anna.keepsWriting(5*time.Second, 3*time.Second)
			}
		}), 0)
		if got := c.reasons(); !strings.Contains(got, "liar?x") || len(got) > 1000 || strings.Contains(got, "REPAIRING") {
			t.Errorf("the status: %.2000q", got)
		}
		if _, err := follower.ReportPeers(t.Context(), &metapb.ReportPeersRequest{Daemon: st.Masters[2].Id}); err == nil {
			t.Error("a mount has reported as a master")
		}
		relay, err := follower.Relay(t.Context())
		c.ok(err)
		c.ok(relay.Send(&metapb.RelayBytes{Leader: c.chunks[0].addr}))
		if _, err := relay.Recv(); err == nil {
			t.Error("a master has relayed to a chunk server")
		}
		c.forgets()
	})
}

func TestStatusNamesBothEndsOfABrokenPathBetweenDaemons(t *testing.T) {
	for _, x := range []struct {
		from, to string
		fault    pathFault
	}{
		{"chunk-1", "master-1", pathDrops},
		{"chunk-1", "chunk-2", pathDrops},
		{"chunk-1", "chunk-2", pathDropsLarge},
		{"master-2", "master-3", pathResets},
	} {
		t.Run(fmt.Sprint(x), func(t *testing.T) {
			onPaths(t, Options{ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
				p.fail(x.from, x.to, x.fault)
				c.names("PEER_UNREACHABLE", x.from, x.to)
				p.mend()
				c.forgets()
			})
		})
	}
}

// beforeSyncs has a master call fn before each sync, but for those of Pebble: its mutexes would stop virtual time.
func (m *master) beforeSyncs(fn func()) (heal func()) {
	mem := m.fs.(*disk.Mem)
	log, probe := mem.Fail(disk.Rule{Op: disk.OpSync, Path: "raft/*", Do: fn}), mem.Fail(disk.Rule{Op: disk.OpSync, Path: "probe", Do: fn})
	return func() { log(); probe() }
}

func slowSync() { time.Sleep(200 * time.Millisecond) }

func TestLeaderWithASlowDiskHandsOver(t *testing.T) {
	onPaths(t, Options{ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		u := p.mount(t, c, "anna")
		heal := c.masters[0].beforeSyncs(slowSync)
		is(u, "elections", c.electionsDuring(func() {
			u.keepsWriting(15*time.Second, 5*time.Second)
			u.keepsWriting(10*time.Second, 100*time.Millisecond)
		}), 1)
		c.names("MASTER_SLOW", "master-1") // as a follower
		heal()
		c.forgets()
	})
}

func TestHandoversDoNotGoRound(t *testing.T) {
	for name, most := range map[string]uint64{"all are slow": 0, "each leader is slow": 2} {
		t.Run(name, func(t *testing.T) {
			onPaths(t, Options{ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
				u := p.mount(t, c, "anna")
				for _, m := range c.masters {
					defer m.beforeSyncs(func() {
						if most == 0 || m.server.Leading() {
							slowSync()
						}
					})()
				}
				is(u, "elections", c.electionsDuring(func() { u.keepsWriting(55*time.Second, 10*time.Second) }), most)
			})
		})
	}
}

func TestMasterWithAHungDiskIsNamed(t *testing.T) {
	for i, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			onPaths(t, Options{ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
				u, m := p.mount(t, c, "anna"), c.masters[i]
				thawed := make(chan struct{})
				thaw := sync.OnceFunc(func() { close(thawed) })
				defer thaw()
				m.beforeSyncs(func() { <-thawed })
				u.keepsWriting(5*time.Second, 15*time.Second)
				c.names("DISK_HUNG", m.name)
				is(u, "the log names the disk", c.hasLogged(`msg="disk does not answer" node=`+m.name), true)
				is(u, "the advice is to start it", strings.Contains(c.reasons(), "start dfs-master"), false)
				thaw()
				c.forgets()
			})
		})
	}
}
