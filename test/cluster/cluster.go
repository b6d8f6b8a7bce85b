package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	chunkserver "dfs/chunk/server"
	"dfs/client"
	"dfs/gossip"
	"dfs/internal/clock"
	"dfs/internal/disk"
	"dfs/internal/host/loopback"
	"dfs/meta"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

var virtualOnly = flag.Bool("virtual.only", false, "skip tests whose clusters run in real time, which the race detector slows down too much")

// healthyTimeout is how long a cluster may take to reach the state that a test waits for, on a machine that
// runs other tests too.
const healthyTimeout = 2 * time.Minute

// logMax is how much of the log a failed test shows, in bytes.
const logMax = 24 << 10

// memSegment is how large a file of the Raft log in memory is, in bytes.
const memSegment = 1 << 20

// pollInterval is between two looks at something that a test waits for.
const pollInterval = 20 * time.Millisecond

// Options of a cluster.
type Options struct {
	Masters      int // 0: 3
	ChunkServers int // 0: none
	Disks        int // data folders of each chunk server; 0: one
	// Late masters get an address and a name, but do not start.
	Late           int
	SessionTTL     time.Duration // 0: the masters' default
	DropWait       time.Duration // 0: the masters' default
	ReportInterval time.Duration // of chunk servers; 0: their default
	RepairAfter    time.Duration // 0: the masters' default
	ReclaimEvery   time.Duration // 0: the masters' default
	RestAfter      time.Duration // 0: the masters' default
	UnevenAfter    time.Duration // 0: the masters' default
	BackupEvery    time.Duration // 0: the masters' default
	ScrubEvery     time.Duration // 0: the chunk servers' default
	Tick           time.Duration // of Raft; 0: its default
	Level          uint32        // format level at the start; 0: the newest
	Reserve        uint64        // bytes of each disk of a chunk server that stay free; 0: their default
	Memory         uint64        // of each master; 0: their default
	FeedBytes      int           // of each master; 0: their default
	ClientsRest    time.Duration // client.Config.RestAfter
	// Crowd makes the connections in memory small, and each seems to come from another machine.
	Crowd bool
	// Sized chunk servers get data by the size of their disks. Otherwise all get the same share.
	Sized bool
	// Moving is called for each file before a master moves its bytes.
	Moving func(ctx context.Context, ino dfs.Ino) error
	// Gathering is called before a master packs the bytes of small files anew.
	Gathering func(ctx context.Context) error
	// Security of the cluster.
	Security metaserver.Security
	// Clocks says how much the wall clocks of daemons are ahead, by name.
	Clocks map[string]time.Duration
	// Mem puts networks and disks in memory, so that the whole cluster can run in a bubble of testing/synctest,
	// with virtual time.
	Mem bool
	// Drives makes the disks of each chunk server. Only with Mem; nil: a disk.Mem, which takes no time.
	Drives func() disk.FS
	// RealTime says that such a cluster runs outside a bubble.
	RealTime bool
	// Wires are the networks of the daemons, by name. A daemon without one has a network that always works.
	// Only with Mem.
	Wires map[string]*Wire
	// Lag stands for Wires on which the bytes of the first three masters and chunk servers take up to so long.
	Lag time.Duration
}

// Cluster is a running cluster. It ends with its test.
type Cluster struct {
	Pool *rpc.Pool // for calls of the test's own

	t       testing.TB
	o       Options
	dir     string
	logger  *slog.Logger
	said    bytes.Buffer    // the log, with Options.Mem: the test that judges prints it
	saying  *lines          // writes to said, or to a file
	network *rpc.MemNetwork // with Options.Mem
	gossip  *gossip.Network
	finder  *rpc.Masters
	masters []*master
	chunks  []*chunk
	ahead   sync.Map // see SetClocks
}

// master is one of the masters; server is nil while it does not run.
type master struct {
	name, addr, dir string
	join            []string // nil: some masters
	fs              disk.FS  // nil: the machine's
	server          *metaserver.Server
	metrics         *prometheus.Registry
}

type chunk struct {
	class           string
	name, addr, dir string
	fs              disk.FS     // nil: the machine's
	token           *auth.Token // nil: none
	server          *chunkserver.Server
}

// Start starts a cluster and waits until all masters vote and all chunk servers are
// up.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Lag > 0 {
		o.Wires = lagging(o.Lag)
	}
	if *virtualOnly && !o.Mem {
		t.Skip("its cluster runs in real time")
	}
	if o.Masters == 0 {
		o.Masters = 3
	}
	c := &Cluster{t: t, o: o, dir: t.TempDir()}
	c.logger = c.log()
	for i := range o.Masters + o.Late {
		name := fmt.Sprintf("master-%d", i+1)
		c.masters = append(c.masters, &master{name: name, addr: name + ":7400", dir: filepath.Join(c.dir, name)})
	}
	for i := range o.ChunkServers {
		name := fmt.Sprintf("chunk-%d", i+1)
		c.chunks = append(c.chunks, &chunk{name: name, addr: name + ":7500", dir: filepath.Join(c.dir, name)})
	}
	if o.Mem {
		c.network, c.gossip = rpc.NewMemNetwork(), gossip.NewNetwork()
		if o.Crowd {
			c.network.BufferBytes = crowdBuffer
		}
		for _, m := range c.masters {
			m.fs = disk.NewMem()
		}
		for _, s := range c.chunks {
			s.fs = c.newDrives()
		}
	} else {
		addrs := freeAddrs(t, len(c.masters)+len(c.chunks))
		for i, m := range c.masters {
			m.addr = addrs[i]
		}
		for i, s := range c.chunks {
			s.addr = addrs[len(c.masters)+i]
		}
	}
	c.Pool = rpc.NewPool(0, c.dialer("test"))
	c.finder = rpc.NewMasters(c.Pool, c.Masters(), c.logger)
	t.Cleanup(c.close)
	for _, m := range c.masters[:o.Masters] {
		c.startMaster(m)
		if o.Security != metaserver.SecurityNone && m == c.masters[0] {
			c.Pool.Secure(c.admin())
		}
	}
	for _, s := range c.chunks {
		c.startChunk(s)
	}
	c.WaitHealthy()
	return c
}

func (c *Cluster) newDrives() disk.FS {
	if c.o.Drives != nil {
		return c.o.Drives()
	}
	return disk.NewMem()
}

// admin returns the certificate of the admin, which the first master has left in its folder.
func (c *Cluster) admin() *auth.Ring {
	m := c.masters[0]
	fs := m.fs
	if fs == nil {
		fs = disk.OS()
	}
	ring, err := disk.Load(fs, filepath.Join(m.dir, "admin.pem"), auth.DecodeRing)
	if err != nil || ring == nil {
		c.t.Fatalf("no certificate for the admin: %v", err)
	}
	return ring
}

// log writes the daemons' logs to a file, which a failed test prints.
func (c *Cluster) log() *slog.Logger {
	if c.o.Mem {
		c.saying = &lines{w: &c.said}
		return slog.New(slog.NewTextHandler(c.saying, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	f, err := os.CreateTemp(c.dir, "log")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if c.t.Failed() {
			b, err := os.ReadFile(f.Name())
			c.t.Logf("log (%v):\n%s", err, b[max(0, len(b)-logMax):])
		}
		f.Close()
	})
	c.saying = &lines{w: f}
	return slog.New(slog.NewTextHandler(c.saying, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// lines is a file for many writers.
type lines struct {
	mu  sync.Mutex
	w   io.Writer // +checklocks:mu
	bug string    // +checklocks:mu
}

// bugMark is in the line that a client logs whenever it adds to Stats.Surprises. The log, unlike the counter, also
// covers clients that are closed by the end of the test, and those that the masters run.
const bugMark = "please report this"

// firstBug returns the first line with bugMark.
func (l *lines) firstBug() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bug
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bug == "" && bytes.Contains(p, []byte(bugMark)) {
		l.bug = string(p)
	}
	return l.w.Write(p)
}

// freeAddrs picks free ports. The servers keep them over restarts.
func freeAddrs(t testing.TB, n int) []string {
	t.Helper()
	addrs, err := loopback.Free(n)
	if err != nil {
		t.Fatal(err)
	}
	return addrs
}

// dialer returns how a daemon or client connects to others; nil: by TCP.
func (c *Cluster) dialer(from string) rpc.Dialer {
	if c.network == nil {
		return nil
	}
	under := c.network.Dialer(from)
	if w := c.o.Wires[from]; w != nil {
		if w.under == nil { // else it is started again
			w.under = under
		}
		return w.dial
	}
	return under
}

// clock returns the clock of leases.
func (c *Cluster) clock() clock.Clock {
	if c.network == nil {
		return clock.Boot
	}
	return func() int64 { return time.Now().UnixNano() } // virtual
}

// listen opens a daemon's address in memory.
func (c *Cluster) listen(addr string) (net.Listener, gossip.Transport) {
	if c.network == nil {
		return nil, nil
	}
	l, err := c.network.Listen(addr)
	if err != nil {
		c.t.Fatal(err)
	}
	if c.o.Crowd {
		l = &crowdListener{Listener: l}
	}
	return l, c.gossip.Transport()
}

func (c *Cluster) startMaster(m *master) {
	c.t.Helper()
	l, transport := c.listen(m.addr)
	cfg := metaserver.Config{
		Name: m.name, Dir: m.dir, FS: m.fs, Listen: m.addr, Listener: l, Dialer: c.dialer(m.name), Clock: c.clock(),
		Mover: func(ctx context.Context, masters []string) (metaserver.Mover, error) {
			var keys *auth.Ring
			if m.fs != nil { // a client finds the files of its master only on the machine's disk
				keys, _ = disk.Load(m.fs, filepath.Join(m.dir, rpc.AdminFile), auth.DecodeRing) // nil without certificates
			}
			fs, err := client.Dial(ctx, client.Config{Masters: masters, Keys: keys, Host: m.name, Dialer: c.dialer(m.name), Clock: c.clock(), Logger: c.logger.With("node", m.name)})
			return mover{client.Packer{FS: fs}, c.o.Moving, c.o.Gathering}, err
		},
		Security: c.o.Security, ReadFile: os.ReadFile, Now: c.wall(m.name),
		GossipListen: "127.0.0.1:0", GossipTransport: transport, Expected: c.o.Masters,
		SessionTTL: c.o.SessionTTL, DropWait: c.o.DropWait, RepairAfter: c.o.RepairAfter, BackupEvery: c.o.BackupEvery, ReclaimEvery: c.o.ReclaimEvery, RestAfter: c.o.RestAfter, UnevenAfter: c.o.UnevenAfter, Tick: c.o.Tick, Version: "test", Logger: c.logger.With("node", m.name),
	}
	fs := m.fs
	if fs == nil {
		fs = disk.OS()
	} else {
		cfg.Segment = memSegment
	}
	if _, err := fs.Stat(m.dir); m == c.masters[0] && errors.Is(err, os.ErrNotExist) {
		cfg.Bootstrap, cfg.FormatLevel = true, cmp.Or(c.o.Level, meta.Level)
	} else if m != c.masters[0] {
		cfg.Join = []string{c.masters[0].addr, c.masters[min(1, len(c.masters)-1)].addr}
	}
	if m.join != nil {
		cfg.Join = m.join
	}
	m.metrics = prometheus.NewRegistry()
	cfg.Memory, cfg.FeedBytes, cfg.Registry = c.o.Memory, c.o.FeedBytes, m.metrics
	s, err := metaserver.Start(context.Background(), cfg)
	if err != nil {
		c.t.Fatalf("%s: %v", m.name, err)
	}
	m.server = s
}

// mover returns the client by which a master moves bytes.
type mover struct {
	client.Packer
	moving    func(ctx context.Context, ino dfs.Ino) error
	gathering func(ctx context.Context) error
}

func (m mover) Gather(ctx context.Context, list []dfs.FileExtent) error {
	if m.gathering != nil {
		if err := m.gathering(ctx); err != nil {
			return err
		}
	}
	return m.FS.Gather(ctx, list)
}

func (m mover) CopyBytes(ctx context.Context, list []dfs.FileExtent, use func(dfs.Ino) error) error {
	if m.gathering != nil {
		if err := m.gathering(ctx); err != nil {
			return err
		}
	}
	return m.Packer.CopyBytes(ctx, list, use)
}

func (m mover) Convert(ctx context.Context, ino dfs.Ino, layout dfs.Layout, progress func(uint64)) (dfs.Moved, error) {
	if m.moving != nil {
		if err := m.moving(ctx, ino); err != nil {
			return dfs.Moved{}, err
		}
	}
	return m.FS.Convert(ctx, ino, layout, progress)
}

func (c *Cluster) startChunk(s *chunk) {
	c.t.Helper()
	l, transport := c.listen(s.addr)
	weight := uint32(1)
	if c.o.Sized {
		weight = 0
	}
	dirs := []string{s.dir}
	for len(dirs) < c.o.Disks {
		dirs = append(dirs, fmt.Sprintf("%s-disk-%d", s.dir, len(dirs)+1))
	}
	server, err := chunkserver.Start(context.Background(), chunkserver.Config{
		Name: s.name, Dirs: dirs, Class: s.class, FS: s.fs, Listen: s.addr, Listener: l, Dialer: c.dialer(s.name), Now: c.wall(s.name),
		GossipListen: "127.0.0.1:0", GossipTransport: transport, Masters: c.Masters(), Host: s.name, Weight: weight, ReadFile: os.ReadFile, Token: c.tokenOf(s),
		ReportInterval: c.o.ReportInterval, ScrubEvery: c.o.ScrubEvery, ReserveBytes: c.o.Reserve, Version: "test", Logger: c.logger.With("node", s.name),
	})
	if err != nil {
		c.t.Fatalf("%s: %v", s.name, err)
	}
	s.server = server
}

// AddChunkServer starts one more chunk server.
func (c *Cluster) AddChunkServer() (name string) { return c.AddChunkServerOf("") }

// AddChunkServerOf starts one more chunk server, of a class.
func (c *Cluster) AddChunkServerOf(class string) (name string) {
	c.t.Helper()
	name = fmt.Sprintf("chunk-%d", len(c.chunks)+1)
	s := &chunk{name: name, class: class, addr: name + ":7500", dir: filepath.Join(c.dir, name)}
	if c.o.Mem {
		s.fs = c.newDrives()
	} else {
		s.addr = freeAddrs(c.t, 1)[0]
	}
	c.chunks = append(c.chunks, s)
	c.startChunk(s)
	return name
}

func (c *Cluster) close() {
	var errs []error
	for _, s := range c.chunks {
		if s.server != nil {
			errs = append(errs, s.server.Close())
		}
	}
	errs = append(errs, c.finder.Close())
	for _, m := range c.masters {
		if m.server != nil {
			errs = append(errs, m.server.Close())
		}
	}
	if err := errors.Join(append(errs, c.Pool.Close())...); err != nil {
		c.t.Errorf("end of the cluster: %v", err)
	}
	if line := c.saying.firstBug(); line != "" {
		c.t.Errorf("a program has found a bug in dfs: %s", line)
	}
	if c.o.Mem && !c.o.RealTime {
		time.Sleep(healthyTimeout) // memberlist's goroutines end with their timers; time is virtual
	}
}

// Masters are the addresses of all masters, running or not.
func (c *Cluster) Masters() (addrs []string) {
	for _, m := range c.masters {
		addrs = append(addrs, m.addr)
	}
	return addrs
}

// Master is a running master; nil when it does not run.
func (c *Cluster) Master(name string) *metaserver.Server {
	for _, m := range c.masters {
		if m.name == name {
			return m.server
		}
	}
	return nil
}

// ChunkServer is a running chunk server; nil when it does not run.
func (c *Cluster) ChunkServer(name string) *chunkserver.Server {
	for _, s := range c.chunks {
		if s.name == name {
			return s.server
		}
	}
	return nil
}

// Disk is the disk of a chunk server, with Options.Mem.
func (c *Cluster) Disk(name string) *disk.Mem {
	_, s := c.find(name)
	return s.fs.(*disk.Mem)
}

// Leader waits for a leading master and returns its name.
func (c *Cluster) Leader() string {
	c.t.Helper()
	name := ""
	c.Eventually("a leading master", func() error {
		name = ""
		for _, m := range c.masters {
			if m.server != nil && m.server.Leading() {
				name = m.name
			}
		}
		if name == "" {
			return errors.New("nobody leads")
		}
		return nil
	})
	return name
}

// Kill ends a server as a crash would.
func (c *Cluster) Kill(name string) {
	c.t.Helper()
	var err error
	switch m, s := c.find(name); {
	case m != nil && m.server != nil:
		err = m.server.Abandon()
		m.server = nil
	case s != nil && s.server != nil:
		err = s.server.Close()
		s.server = nil
	default:
		c.t.Fatalf("%s does not run", name)
	}
	if err != nil {
		c.t.Errorf("kill %s: %v", name, err)
	}
}

// Restart starts a server on its data, or a late one for the first time.
func (c *Cluster) Restart(name string) {
	c.t.Helper()
	switch m, s := c.find(name); {
	case m != nil && m.server == nil:
		c.startMaster(m)
	case s != nil && s.server == nil:
		c.startChunk(s)
	default:
		c.t.Fatalf("%s runs", name)
	}
}

func (c *Cluster) find(name string) (*master, *chunk) {
	for _, m := range c.masters {
		if m.name == name {
			return m, nil
		}
	}
	for _, s := range c.chunks {
		if s.name == name {
			return nil, s
		}
	}
	c.t.Fatalf("no server is named %s", name)
	return nil, nil
}

// Call calls the leading master, with retries, for at most healthyTimeout.
func (c *Cluster) Call(fn func(ctx context.Context, conn *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), healthyTimeout)
	defer cancel()
	return c.finder.Call(ctx, fn)
}

// Status returns the cluster's status from the leading master.
func (c *Cluster) Status() (*adminpb.StatusReply, error) {
	var reply *adminpb.StatusReply
	err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = adminpb.NewAdminClient(conn).Status(ctx, &adminpb.StatusRequest{})
		return err
	})
	return reply, err
}

// WaitHealthy waits until all running masters vote and all running chunk servers are up. Health counts too,
// unless there are fewer chunk servers than the default policy wants.
func (c *Cluster) WaitHealthy() {
	c.t.Helper()
	c.Eventually("a healthy cluster", func() error {
		st, err := c.Status()
		if err != nil {
			return err
		}
		up, voters := 0, 0
		for _, s := range st.Servers {
			if s.State == "up" {
				up++
			}
		}
		for _, m := range st.Masters {
			if m.Alive && m.Role != "learner" {
				voters++
			}
		}
		runMasters, runChunks := 0, 0
		for _, m := range c.masters {
			if m.server != nil {
				runMasters++
			}
		}
		for _, s := range c.chunks {
			if s.server != nil {
				runChunks++
			}
		}
		whole := runMasters >= c.o.Masters && runChunks == len(c.chunks) && runChunks >= 3
		if voters < runMasters || up != runChunks || whole && st.Health != "ok" {
			return fmt.Errorf("health %s, %d of %d masters vote, %d of %d chunk servers are up: %s", st.Health, voters, runMasters, up, runChunks, reasons(st))
		}
		return nil
	})
}

func reasons(st *adminpb.StatusReply) string {
	var all []string
	for _, r := range st.Reasons {
		all = append(all, r.Code+": "+r.Message)
	}
	return strings.Join(all, "; ")
}

// Eventually waits until fn returns nil.
func (c *Cluster) Eventually(what string, fn func() error) {
	c.t.Helper()
	deadline := time.Now().Add(healthyTimeout)
	for {
		err := fn()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("no %s within %v: %v", what, healthyTimeout, err)
		}
		time.Sleep(pollInterval)
	}
}

func (c *Cluster) clientConfig(timeout time.Duration) client.Config {
	return client.Config{
		Masters: c.Masters(), Host: "test", Mountpoint: "/test", OpTimeout: timeout, RestAfter: c.o.ClientsRest,
		Dialer: c.dialer("client"), Now: c.wall("client"), Clock: c.clock(), Logger: c.logger.With("node", "client"),
	}
}

// dialNow dials a client that the caller closes.
func (c *Cluster) dialNow() *client.FS {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), healthyTimeout)
	defer cancel()
	fs, err := client.Dial(ctx, c.clientConfig(30*time.Second))
	if err != nil {
		c.t.Fatal(err)
	}
	return fs
}

// Dial is dialNow for the tests of other packages.
func (c *Cluster) Dial() *client.FS { return c.dialNow() }

// Client dials a client, which is closed with the test.
func (c *Cluster) Client() *client.FS {
	c.t.Helper()
	fs := c.dialNow()
	c.t.Cleanup(func() {
		if err := fs.Close(); err != nil {
			c.t.Errorf("close of the client: %v", err)
		}
		if n := fs.Stats().Surprises; n > 0 {
			c.t.Errorf("the masters disagreed with the client %d times", n)
		}
	})
	return fs
}
