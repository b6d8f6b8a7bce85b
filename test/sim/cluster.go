package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	chunkserver "dfs/chunk/server"
	"dfs/client"
	"dfs/gossip"
	"dfs/internal/daemon/health"
	"dfs/internal/disk"
	"dfs/meta"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// Times and sizes of a simulated cluster.
const (
	segmentBytes = 256 << 10        // of the masters' logs
	bootTimeout  = 10 * time.Minute // for the first health; virtual
	healTimeout  = 60 * time.Minute // for full health after all that went wrong; virtual
	pollInterval = 250 * time.Millisecond
	lookInterval = 3 * time.Second // between looks at all that the servers have
	opTimeout    = 2 * time.Minute // of clients
	dropWait     = 20 * time.Second
	scrubEvery   = 2 * time.Minute
	reclaimEvery = 5 * time.Second
	restAfter    = time.Second
)

// daemon is a server on a host of its own.
type daemon struct {
	name  string // of the host too
	addr  string
	zone  string
	class string
	disk  *disk.Mem

	master *metaserver.Server  // nil: it does not run, or is a chunk server
	chunk  *chunkserver.Server // nil: it does not run, or is a master
	talks  string              // address of its gossip

	joins bool // a master that must join the cluster
	lost  bool // its disk is lost, and the daemon does not come back
	gone  bool // it was removed from the cluster
}

func (d *daemon) runs() bool { return d.master != nil || d.chunk != nil }

func (d *daemon) isMaster() bool { return strings.HasPrefix(d.name, "master") }

// dirsOf lists the data folders of a daemon. Each stands for a disk.
func (c *cluster) dirsOf(d *daemon) []string {
	dirs := []string{"/data"}
	for i := 1; i < c.disks && !d.isMaster(); i++ {
		dirs = append(dirs, fmt.Sprint("/data", i))
	}
	return dirs
}

// cluster is all daemons.
type cluster struct {
	*run
	net      *network
	gossip   *gossip.Network
	clocks   clockTable
	masters  []*daemon
	pool     *rpc.Pool
	finder   *rpc.Masters
	ttl      time.Duration
	security security
	damaged  dfs.ChunkID // the last damaged chunk that was checked on the servers
	expected string      // the code of a warning that does not count against health

	memberMu sync.Mutex
	chunks   []*daemon // +checklocks:memberMu — that are part of the cluster
	named    int       // +checklocks:memberMu — chunk servers that there were

	rewritten atomic.Int64 // scattered runs of files
}

func (r *run) newCluster(masters, chunks int, ttl time.Duration) *cluster {
	c := &cluster{run: r, net: newNetwork(r.fork(1)), gossip: gossip.NewNetwork(), ttl: ttl}
	for i := range masters {
		c.masters = append(c.masters, &daemon{name: fmt.Sprintf("master-%d", i+1), addr: fmt.Sprintf("master-%d:7400", i+1), disk: newDisk(), joins: i > 0})
	}
	for range chunks {
		c.newServer()
	}
	c.pool = rpc.NewPool(0, c.net.dialer("admin"))
	c.finder = rpc.NewMasters(c.pool, c.addrs(), c.logger)
	if r.secured {
		c.security.draw(r.fork(12))
	}
	for i, d := range c.daemons() {
		c.start(d)
		if i == 0 && r.secured && !r.failed() {
			if err := c.unlock(d); err != nil {
				c.failf("no certificate for the admin: %v", err)
			}
		}
	}
	return c
}

func newDisk() *disk.Mem { return disk.NewMem() }

// servers lists the chunk servers that are part of the cluster.
func (c *cluster) servers() []*daemon {
	c.memberMu.Lock()
	defer c.memberMu.Unlock()
	return slices.Clone(c.chunks)
}

// newServer makes a chunk server, without starting it.
func (c *cluster) newServer() *daemon { return c.newServerOf("") }

func (c *cluster) serversOf(class string) []*daemon {
	return slices.DeleteFunc(c.servers(), func(d *daemon) bool { return d.class != class })
}

func (c *cluster) newServerOf(class string) *daemon {
	c.memberMu.Lock()
	defer c.memberMu.Unlock()
	c.named++
	d := &daemon{name: fmt.Sprintf("chunk-%d", c.named), addr: fmt.Sprintf("chunk-%d:7500", c.named), disk: newDisk(), class: class}
	if c.zones > 0 {
		d.zone = fmt.Sprint("zone-", c.named%c.zones)
	}
	c.chunks = append(c.chunks, d)
	return d
}

// dismiss ends a chunk server that was removed from the cluster; run.mu is held.
func (c *cluster) dismiss(d *daemon) {
	d.gone = true
	if d.runs() {
		c.stop(nil, false, d)
	}
	c.memberMu.Lock()
	defer c.memberMu.Unlock()
	c.chunks = slices.DeleteFunc(c.chunks, func(o *daemon) bool { return o == d })
}

func (c *cluster) daemons() []*daemon { return append(slices.Clone(c.masters), c.servers()...) }

func (c *cluster) daemon(name string) *daemon {
	for _, d := range c.daemons() {
		if d.name == name {
			return d
		}
	}
	return nil // the server was removed
}

func (c *cluster) addrs() (addrs []string) {
	for _, m := range c.masters {
		addrs = append(addrs, m.addr)
	}
	return addrs
}

// start starts a daemon on its disk, if it has one.
func (c *cluster) start(d *daemon) {
	if err := c.tryStart(d); err != nil {
		c.failf("%s does not start: %v", d.name, err)
	}
}

// tryStart is start for a daemon that may have a reason to refuse.
func (c *cluster) tryStart(d *daemon) error {
	if d.lost || d.gone {
		return nil
	}
	c.net.up(d.name)
	l, err := c.net.listen(d.addr)
	if err != nil {
		return err
	}
	transport := c.gossip.Transport()
	d.talks = gossipAddr(transport)
	if !d.isMaster() {
		d.chunk, err = c.startChunk(d, l, transport)
	} else {
		d.master, err = c.startMaster(d, l, transport)
	}
	if err != nil {
		c.net.down(d.name, false)
	}
	return err
}

func gossipAddr(t memberlist.Transport) string {
	ip, port, err := t.FinalAdvertiseAddr("", 0)
	if err != nil {
		return ""
	}
	return net.JoinHostPort(ip.String(), fmt.Sprint(port))
}

func (c *cluster) startMaster(d *daemon, l net.Listener, t memberlist.Transport) (*metaserver.Server, error) {
	clocks, mem := c.clocks.of(d.name), d.disk
	cfg := metaserver.Config{
		Name: d.name, Dir: "/data", FS: d.disk, Listen: d.addr, Listener: l, Dialer: c.net.dialer(d.name), Clock: clocks.boot, Now: clocks.wall,
		Mover: func(ctx context.Context, masters []string) (metaserver.Mover, error) {
			keys, err := disk.Load(mem, adminFile, auth.DecodeRing)
			if err != nil {
				return nil, err
			}
			fs, err := client.Dial(ctx, client.Config{
				Masters: masters, Host: d.name, Mountpoint: "jobs", Dialer: c.net.dialer(d.name), Clock: clocks.boot, Now: clocks.wall,
				CacheBytes: 4 << 20, DirtyBytes: 8 << 20, Keys: keys, Logger: c.logger.With("node", d.name),
			})
			return mover{client.Packer{FS: fs}, &c.rewritten}, err
		},
		GossipListen: "127.0.0.1:0", GossipTransport: t, Expected: len(c.masters), SessionTTL: c.ttl, DropWait: dropWait, ReclaimEvery: reclaimEvery, RestAfter: restAfter,
		FeedBytes: c.feedBytes, Buckets: c.groups, Segment: segmentBytes, Version: "test", Logger: c.logger.With("node", d.name),
		Security: c.security.mode, Token: c.security.token,
	}
	if c.rests {
		cfg.ReclaimEvery = 0
	}
	if _, err := d.disk.Stat("/data"); err != nil && !d.joins {
		cfg.Bootstrap, cfg.FormatLevel = true, meta.Level
	}
	for _, o := range c.masters {
		if o != d && !cfg.Bootstrap {
			cfg.Join = append(cfg.Join, o.addr)
		}
	}
	return metaserver.Start(context.Background(), cfg)
}

func (c *cluster) startChunk(d *daemon, l net.Listener, t memberlist.Transport) (*chunkserver.Server, error) {
	files := 0
	if c.seed%3 == 0 { // like a server with millions of fragments: it recovers each one at its first use
		files = 1
	}
	return chunkserver.Start(context.Background(), chunkserver.Config{
		Name: d.name, Dirs: c.dirsOf(d), Now: c.clocks.of(d.name).wall, FS: d.disk, Listen: d.addr, Listener: l, Dialer: c.net.dialer(d.name),
		GossipListen: "127.0.0.1:0", GossipTransport: t, Masters: c.addrs(), Host: d.name, Zone: d.zone, Class: d.class, Weight: 1, FilesMax: files,
		ReserveBytes: 1 << 20, ScrubEvery: scrubEvery, Version: "test", Token: c.security.token, Logger: c.logger.With("node", d.name),
	})
}

// stop ends a daemon. From now on no host and no disk sees what it does. If its power goes, so do all unsynced
// bytes.
func (c *cluster) stop(rng *rand.Rand, power bool, all ...*daemon) {
	for _, d := range all {
		c.net.down(d.name, power)
		if power {
			d.disk = d.disk.Crash(rng)
		} else {
			d.disk = d.disk.Kill()
		}
	}
	var wg sync.WaitGroup
	for _, d := range all {
		wg.Go(func() {
			var err error
			if d.master != nil {
				err = d.master.Abandon()
			}
			if d.chunk != nil {
				err = d.chunk.Close()
			}
			if err != nil {
				c.logger.Info("end of a daemon", "node", d.name, "err", err)
			}
			d.master, d.chunk = nil, nil
		})
	}
	wg.Wait()
}

// part separates a host from other hosts, in one or both directions, or joins it with them again.
func (c *cluster) part(name string, others []string, in, out, parted bool) {
	for _, o := range others {
		if o == name {
			continue
		}
		if in {
			c.net.hold(o, name, parted)
		}
		if out {
			c.net.hold(name, o, parted)
		}
		a, b := c.talks(name), c.talks(o)
		if a == "" || b == "" {
			continue
		}
		if parted {
			c.gossip.Cut(a, b)
		} else {
			c.gossip.Heal(a, b)
		}
	}
}

// talks returns the gossip address of a host; empty if it has none.
func (c *cluster) talks(name string) string {
	for _, d := range c.daemons() {
		if d.name == name {
			return d.talks
		}
	}
	return ""
}

// hosts are those of the daemons.
func (c *cluster) hosts(of []*daemon) (names []string) {
	for _, d := range of {
		names = append(names, d.name)
	}
	return names
}

// leader returns the leading master; nil if none leads.
func (c *cluster) leader() *daemon {
	for _, m := range c.masters {
		if m.master != nil && m.master.Leading() {
			return m
		}
	}
	return nil
}

// call calls the leading master.
func (c *cluster) call(bound time.Duration, fn func(ctx context.Context, conn *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	return c.finder.Call(ctx, fn)
}

// healthy returns what is wrong with the cluster.
func (c *cluster) healthy() error {
	var st *adminpb.StatusReply
	err := c.call(time.Minute, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		st, err = adminpb.NewAdminClient(conn).Status(ctx, &adminpb.StatusRequest{})
		return err
	})
	if err != nil {
		return err
	}
	voters, up := 0, 0
	for _, m := range st.Masters {
		if m.Alive && m.Role != "learner" {
			voters++
		}
	}
	for _, s := range st.Servers {
		if s.State == "up" {
			up++
		}
	}
	unwell := st.Health != "ok"
	if c.expected != "" {
		unwell = slices.ContainsFunc(st.Reasons, func(r *adminpb.HealthReason) bool { return r.Severity != health.Note && r.Code != c.expected })
	}
	if unwell || voters != len(c.masters) || up != len(c.servers()) || st.Orphans > 0 && !c.gates {
		var why []string
		for _, r := range st.Reasons {
			why = append(why, r.Code+": "+r.Message)
		}
		return fmt.Errorf("health %s, %d masters vote, %d chunk servers are up, %d orphans: %s", st.Health, voters, up, st.Orphans, strings.Join(why, "; "))
	}
	return nil
}

// until repeats fn until it returns nil.
func (c *cluster) until(what string, bound, every time.Duration, fn func() error) bool {
	end := time.Now().Add(bound)
	for {
		err := fn()
		if err == nil {
			return true
		}
		if time.Now().After(end) {
			c.failf("no %s within %v: %v", what, bound, err)
			return false
		}
		time.Sleep(every)
	}
}

// dial makes a client on a host.
func (c *cluster) dial(host string, session func()) (*client.FS, error) {
	return c.dialUntil(context.Background(), host, session)
}

func (c *cluster) dialUntil(ctx context.Context, host string, session func()) (*client.FS, error) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()
	clocks := c.clocks.of(host)
	keys, err := c.keysOf(ctx, host)
	if err != nil {
		return nil, err
	}
	for {
		cfg := client.Config{
			Masters: c.addrs(), Host: host, Mountpoint: "/" + host, OpTimeout: opTimeout, Dialer: c.net.dialer(host), Clock: clocks.boot, Now: clocks.wall,
			CacheBytes: 4 << 20, DirtyBytes: 8 << 20, OnSession: func(dfs.SessionID) { session() }, Keys: keys, Logger: c.logger.With("node", host),
			RestAfter: time.Duration(c.seed%2) * time.Millisecond, // after one heartbeat without a call, or as usual
		}
		if c.seed%4 == 1 { // repeated reads come from a disk cache
			cfg.Disk, cfg.DiskCache, cfg.CacheBytes = disk.NewMem(), "/cache", 1
		}
		fs, err := client.Dial(ctx, cfg)
		if err == nil || ctx.Err() != nil {
			return fs, err
		}
		time.Sleep(pollInterval)
	}
}

// close ends all daemons, and returns their state.
func (c *cluster) close() {
	errs := []error{c.finder.Close(), c.pool.Close()}
	for _, d := range c.daemons() {
		c.net.down(d.name, false)
	}
	for _, d := range c.daemons() {
		if d.master != nil {
			errs = append(errs, d.master.Close())
			d.master = nil
		}
		if d.chunk != nil {
			errs = append(errs, d.chunk.Close())
			d.chunk = nil
		}
	}
	if err := errors.Join(errs...); err != nil {
		c.logger.Info("end of the cluster", "err", err)
	}
	time.Sleep(2 * time.Minute) // memberlist's goroutines end with their timers
}

// lines is a log for many writers.
type lines struct {
	mu sync.Mutex
	b  bytes.Buffer // +checklocks:mu
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lines) tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.b.Bytes()
	return string(b[max(0, len(b)-n):])
}

// newLogger makes the logger of the daemons.
func newLogger(l *lines) *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
