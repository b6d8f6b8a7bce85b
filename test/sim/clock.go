package sim

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
)

// timeSlack is how wrong the time of a change may be while the masters' clocks are right. Clients learn the
// time by heartbeats, which may be late.
const timeSlack = 5 * time.Second

// clocks are those of one host.
type clocks struct {
	stands atomic.Int64 // the clock of leases while the host is paused; 0: it is not paused
	wrong  atomic.Int64 // nanoseconds by which its wall clock is ahead
}

// boot returns the clock of leases. It never goes back, and includes pauses.
func (c *clocks) boot() int64 {
	if at := c.stands.Load(); at != 0 {
		return at
	}
	return time.Now().UnixNano()
}

// wall returns the wall clock, which people can set.
func (c *clocks) wall() time.Time { return time.Now().Add(time.Duration(c.wrong.Load())) }

// clockTable has the clocks of all hosts.
type clockTable struct {
	mu    sync.Mutex
	hosts map[string]*clocks // +checklocks:mu
}

func (t *clockTable) of(host string) *clocks {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.hosts == nil {
		t.hosts = map[string]*clocks{}
	}
	c := t.hosts[host]
	if c == nil {
		c = &clocks{}
		t.hosts[host] = c
	}
	return c
}

// pause stops a machine, as a host of virtual machines does. In truth its programs run on, but no message comes
// in or goes out, and the clock of leases stands. So they do what they could have done in the moment before.
// Then the clock jumps, and their messages arrive.
func (c *cluster) pause(host string, lasts time.Duration) {
	clocks := c.clocks.of(host)
	if !clocks.stands.CompareAndSwap(0, time.Now().UnixNano()) {
		return // it is already paused
	}
	c.net.still(host, true)
	time.Sleep(lasts)
	clocks.stands.Store(0)
	c.net.still(host, false)
}

// setClock sets a wall clock wrong, for a while or, on a client, for good. That of a daemon makes the cluster unhealthy.
func (c *cluster) setClock(rng *rand.Rand, host string, lasts time.Duration) {
	wrong := time.Duration(rng.Int64N(int64([]time.Duration{time.Minute, time.Hour, 24 * time.Hour}[rng.IntN(3)])))
	if rng.IntN(2) == 0 {
		wrong = -wrong
	}
	clocks := c.clocks.of(host)
	clocks.wrong.Store(int64(wrong))
	time.Sleep(lasts)
	if rng.IntN(2) == 0 || strings.HasPrefix(host, "master") || strings.HasPrefix(host, "chunk") {
		clocks.wrong.Store(0)
	}
}

// awake waits while the program's host is paused. A paused program must not act on an old answer.
func (p *program) awake() {
	for c := p.cluster.clocks.of(p.host); c.stands.Load() != 0 && !p.dead.Load(); {
		time.Sleep(pollInterval)
	}
}

// readTimes reads the mtime of another writer's file. A time that other clients have seen does not go back,
// whatever the clocks say. Only a wrong clock of a master makes it wrong.
func (p *program) readTimes(ctx context.Context, writer, file int) error {
	k := key(writer, "times", file)
	seen := p.model.timeOf(k)
	f := p.files[file]
	if writer != p.w.id {
		var err error
		if f, err = p.fs.OpenPath(ctx, root, pathOf(writer, file), 0, 0); err != nil {
			return err
		}
		defer f.Release()
	}
	attr, err := f.Attr(ctx)
	if err != nil || p.dead.Load() {
		return err
	}
	if attr.Ctime.Compare(seen) < 0 {
		p.failf("%s read that %s was changed at %v, and somebody has read %v before", p.w.name, pathOf(writer, file), attr.Ctime, seen)
	}
	if writer != p.w.id {
		p.model.sawTime(k, attr.Ctime)
	}
	if ahead := time.Until(time.Unix(attr.Ctime.Sec, int64(attr.Ctime.Nsec))); ahead > timeSlack && !p.skewed.Load() {
		p.failf("%s read that %s was changed %v from now, and no master's clock is wrong", p.w.name, pathOf(writer, file), ahead)
	}
	return nil
}

// stamped checks the time of a change that this program has made since began.
func (p *program) stamped(ctx context.Context, file int, began time.Time) {
	attr, err := p.files[file].Attr(ctx)
	if err != nil || p.dead.Load() || p.skewed.Load() {
		return
	}
	at := time.Unix(attr.Ctime.Sec, int64(attr.Ctime.Nsec))
	if at.Before(began.Add(-timeSlack)) || at.After(time.Now().Add(timeSlack)) {
		p.failf("%s has written %s at %v, which was changed at %v by its ctime, and no master's clock is wrong", p.w.name, pathOf(p.w.id, file), began, at)
	}
}

// timeOf is the last mtime that another client has seen.
func (m *model) timeOf(key string) dfs.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.times[key]
}

func (m *model) sawTime(key string, t dfs.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	if m.times[key].Compare(t) < 0 {
		m.times[key] = t
	}
}
