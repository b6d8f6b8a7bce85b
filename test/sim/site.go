package sim

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/disk"
	metaserver "dfs/meta/server"
)

// Site is a cluster with certificates and without programs. Tests of other modules bring their own, and may have several sites in
// one bubble.
type Site struct {
	day *badDay
	// Kill is called for a client whose machine loses its power.
	Kill func(client int)
}

// SiteClients is how many clients of a site meet faults.
const SiteClients = 2

// NewSite starts a cluster. When the test ends, it checks that the rows of all masters are sound and equal.
func NewSite(t *testing.T, seed uint64) *Site {
	b := &badDay{run: &run{t: t, seed: seed, secured: true, ending: true, gates: true, layout: dfs.DefaultLayout, length: 5 * time.Second, mu: make(turn, 1)}}
	b.rng, b.logger = b.fork(30), newLogger(&b.log)
	b.model, b.witness, b.supervisor = newModel(b.run), &witness{run: b.run}, b.newSupervisor()
	b.cluster = b.newCluster(3, 3, 10*time.Second)
	b.cluster.expected = "MIRROR_LATE" // a mirror may wait for an answer, which the test of its daemon gives only after the faults
	t.Cleanup(func() {
		if !t.Failed() && !b.failed() {
			b.cluster.until("equal rows on all masters", healTimeout, lookInterval, b.cluster.rows)
		}
		if b.cluster.close(); t.Failed() || b.failed() {
			t.Errorf("site %d: %s\n%slog:\n%s", seed, b.verdict(), &b.story, b.log.tail(8<<10))
		}
	})
	if !b.prepare(SiteClients) {
		t.FailNow()
	}
	b.cluster.security.mode = metaserver.SecurityRequired // tokens for a folder need it
	b.require(0)
	return &Site{day: b}
}

// Access returns how a client reaches the site as an admin. Those from SiteClients on meet no faults of their own.
func (s *Site) Access(i int) client.Config {
	c, host := s.day.cluster, fmt.Sprintf("client-%d-0", i)
	keys, err := disk.Load(c.masters[0].disk, adminFile, auth.DecodeRing)
	if err != nil {
		c.t.Fatal(err)
	}
	clocks := c.clocks.of(host)
	return client.Config{
		Masters: c.addrs(), Host: host, OpTimeout: opTimeout, Dialer: c.net.dialer(host), Clock: clocks.boot, Now: clocks.wall,
		CacheBytes: 4 << 20, DirtyBytes: 8 << 20, Keys: keys, Logger: c.logger.With("node", host),
	}
}

// Cut drops all packets of a client until mend.
func (s *Site) Cut(client int) (mend func()) {
	net, host := s.day.cluster.net, s.day.hostOf(client)
	net.down(host, true)
	return func() { net.up(host) }
}

// Suffer brings some faults of TestSimulation, or one of TestBadDays, and returns when the site is healthy again.
func (s *Site) Suffer() {
	b := s.day
	if b.rng.IntN(3) == 0 {
		s.ail()
	} else {
		s.fail()
	}
	if b.chores.Wait(); !b.cluster.until("health", curedWithin, askEvery, b.heeded()) || b.failed() {
		b.t.Fail()
	}
}

func (s *Site) fail() {
	b := s.day
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, f := range b.plan(b.rng) {
		if (f.kind == "flip" || f.kind == "lose") && (has(b.faults, "flip") || has(b.faults, "lose")) {
			f.kind = "power" // see plan
		}
		b.note("%v", f)
		b.faults = append(b.faults, f)
		wg.Go(func() {
			time.Sleep(f.at)
			for i := range SiteClients {
				if f.target == "all" && i == 0 || f.target == b.writers[i].name && slices.Contains([]string{"die", "revoke"}, f.kind) {
					wg.Go(func() { s.Kill(i) })
				}
			}
			b.run.bring(f)
		})
	}
}

func (s *Site) ail() {
	b := s.day
	d := b.inRole(roles[b.rng.IntN(len(roles))], nil)
	b.copies = map[*daemon]*disk.Mem{d: b.supervisor.diskOf(d).Kill()}
	time.Sleep(2 * time.Second)
	var wg sync.WaitGroup
	b.over.Store(false)
	wg.Go(b.supervisor.work)
	a := b.bring(ailmentKinds[b.rng.IntN(len(ailmentKinds))], d)
	time.Sleep(ailsAtLeast)
	a.cure()
	b.cluster.until("health after the cure", curedWithin, askEvery, b.heeded())
	b.over.Store(true)
	wg.Wait()
}
