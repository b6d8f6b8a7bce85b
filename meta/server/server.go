package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"dfs"
	"dfs/auth"
	"dfs/gossip"
	"dfs/internal/base/longmutex"
	"dfs/internal/clock"
	"dfs/internal/daemon"
	"dfs/internal/daemon/adminhttp"
	"dfs/internal/daemon/probe"
	"dfs/internal/daemon/webui"
	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/data/repair"
	"dfs/meta/data/rewrite"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/integrity/refill"
	"dfs/meta/integrity/scrub"
	"dfs/meta/integrity/witness"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/meta/raft/handover"
	"dfs/meta/raft/replica"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
	"dfs/proto/mirrorpb"
	"dfs/proto/volumepb"
	"dfs/rpc"
)

// Defaults.
const (
	DefaultSessionTTL = 30 * time.Second
	DefaultBuckets    = 256
	stopTimeout       = 5 * time.Second // to hand leadership over
	// The map of a cluster with all layouts has to fit in one message.
	bucketsMax = 1024
)

// Config configures a master.
type Config struct {
	Name            string // unique among the masters, for people: master-1
	Dir             string // its folder
	Listen          string // host:port of the gRPC service; port 0 picks one
	Advertise       string // host:port for other daemons and clients; empty: from Listen
	GossipListen    string // host:port; empty: no gossip, unless there is a transport
	GossipAdvertise string // empty: from GossipListen
	GossipTransport gossip.Transport
	AdminListen     string // host:port of /metrics, /healthz and pprof; empty: none
	AdminOpen       bool   // these need no certificate
	PageListen      string // host:port of the page for browsers; empty: none
	PageCertificate string // a file with the certificate of the page and its key; empty: the master makes one

	Bootstrap  bool          // make a new cluster; fails in the folder of a master that has joined one
	Join       []string      // masters to join while the folder is empty
	Peers      []string      // host:port of the masters that a new cluster is made for, this one first; may be empty
	Expected   int           // how many masters the cluster is made for; 0: as many as there are
	SessionTTL time.Duration // 0: DefaultSessionTTL
	Buckets    uint32        // placement groups per layout of a new cluster; 0: DefaultBuckets
	Zone, Host string
	Version    string // of the program
	Reserve    uint64 // bytes of its disk below which the metadata may not grow; 0: a twentieth, at most 1 GiB
	Memory     uint64 // bytes of the process, of which the cache of the rows gets a share; 0: DefaultMemory
	// LeaseBound lets leases grow beyond their share of Memory. It gets the bytes that they have, and returns their bound. It may be nil.
	LeaseBound func(used int64) int64

	SnapshotEvery time.Duration // the setting snapshot-every of the new cluster, with Bootstrap; 0: no schedule
	NoLegacy      bool          // a new cluster begins with the settings off that only serve scripts for 0.3.0
	OneServer     bool          // a new cluster gets another policy before its first file, so it never needs the default
	FormatLevel   uint32        // of the new cluster, with Bootstrap; 0: meta.BaseLevel

	Security Security    // of the new cluster, with Bootstrap
	Token    *auth.Token // of the cluster to join; nil: none
	// ReadFile reads the file with an admin's certificate that another master on this machine names; nil: none is read.
	ReadFile func(name string) ([]byte, error)

	// Dead reports whether all clients with this name of a host have ended for certain. A new leader does not wait for their
	// leases. It may be nil.
	Dead func(host string) bool

	// Mover makes a client that moves bytes for jobs, while this master leads. With nil, the master does no such
	// jobs.
	Mover func(ctx context.Context, masters []string) (Mover, error)

	Logger   *slog.Logger
	Registry *prometheus.Registry // nil: one of its own

	// For tests.
	FS       disk.FS          // nil: the machine's
	Listener net.Listener     // nil: TCP on Listen
	Dialer   rpc.Dialer       // nil: TCP
	Clock    clock.Clock      // of leases; nil: the machine's
	Now      func() time.Time // the wall clock; nil: the machine's
	Tick     time.Duration    // of Raft; 0: its default
	Segment  int64            // bytes of a file of the Raft log; 0: its default
	DropWait time.Duration    // how long a dead chunk's record stays; 0: 30 s

	ReclaimEvery time.Duration // between looks for dead bytes; 0: 10 min
	RestAfter    time.Duration // the leader rewrites scattered ranges of a file that was not written for this long; 0: 20 s
	UnevenAfter  time.Duration // a server has clearly less room than its share for this long before the shares change; 0: 10 min
	RepairAfter  time.Duration // a server that is down for this long is replaced; 0: 10 min
	BackupEvery  time.Duration // between copies of the metadata on chunk servers; 0: 1 h
	FeedBytes    int           // of the latest events; 0: feed.DefaultBytes
	Level        uint32        // format level that this master understands; 0: meta.Level
}

// Server is a running master.
type Server struct {
	metapb.UnimplementedMetaServer
	metapb.UnimplementedClusterServer
	metapb.UnimplementedFeedServer
	adminpb.UnimplementedAdminServer
	*daemon.Life

	cfg      Config
	logger   *slog.Logger
	id       masterdir.Identity
	folder   *refill.Folder
	scrubber *scrub.Scrubber
	offloads offloads
	cluster  atomic.Uint64
	lock     io.Closer
	pool     *rpc.Pool
	callers  *rpc.Callers
	certs    *certs.Service
	node     *replica.Node
	group    *group.Group
	fitness  *handover.Service
	logDisk  *handover.Disk
	grpc     *rpc.Server
	listener net.Listener
	socket   *gossip.Socket // nil: no gossip over the network
	admin    *adminhttp.Server
	page     *webui.Server
	metrics  *metrics
	space    space
	scatter  rewrite.Scatter
	leading  atomic.Pointer[leadership] // nil while this master does not lead
	away     atomic.Pointer[time.Time]  // until when a drill cuts this master off, see Leave; nil: it does not

	hearing atomic.Pointer[witness.Hearing] // of the term; it is there before and after leading

	ctx    context.Context
	cancel context.CancelFunc
	wg     wait.Group
	once   sync.Once

	shutting longmutex.Mutex // held while this master notes that it is shut out, over the disk

	mu     sync.Mutex
	gossip *gossip.Node // nil before it has joined
}

// Start opens the master's state and begins to serve. ctx is for the start only.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.Name == "" {
		return nil, errors.New("a master needs a name: set --name")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.SessionTTL == 0 {
		cfg.SessionTTL = DefaultSessionTTL
	}
	if cfg.Buckets == 0 {
		cfg.Buckets = DefaultBuckets
	}
	if cfg.Buckets > bucketsMax {
		return nil, fmt.Errorf("%d placement groups per layout: at most %d", cfg.Buckets, bucketsMax)
	}
	if cfg.FS == nil {
		cfg.FS = disk.OS()
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.DropWait == 0 {
		cfg.DropWait = repair.DefaultDropWait
	}
	if cfg.UnevenAfter == 0 {
		cfg.UnevenAfter = repair.DefaultUnevenAfter
	}
	if cfg.RestAfter == 0 {
		cfg.RestAfter = rewrite.DefaultRestAfter
	}
	if cfg.ReclaimEvery == 0 {
		cfg.ReclaimEvery = repair.DefaultReclaimEvery
	}
	if cfg.RepairAfter == 0 {
		cfg.RepairAfter = dfs.DefaultRepairAfter
	}
	if cfg.BackupEvery == 0 {
		cfg.BackupEvery = DefaultBackupEvery
	}
	if cfg.Level == 0 {
		cfg.Level = meta.Level
	}
	s := &Server{Life: daemon.Begin(), cfg: cfg, logger: cfg.Logger}
	s.ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if err := s.start(ctx); err != nil {
		return nil, errors.Join(err, s.release(false))
	}
	return s, nil
}

func (s *Server) start(ctx context.Context) (err error) {
	// Find the addresses first, because a master that cannot be reached must not make a cluster.
	if err := s.listen(); err != nil {
		return err
	}
	if err := disk.MkdirSync(s.cfg.FS, s.cfg.Dir); err != nil {
		return err
	}
	if s.lock, err = s.cfg.FS.Lock(filepath.Join(s.cfg.Dir, masterdir.HeldFile)); err != nil {
		return fmt.Errorf("the folder %s is in use: %w", s.cfg.Dir, err)
	}
	if err := masterdir.CheckNotShutOut(s.cfg.FS, s.cfg.Dir); err != nil {
		return err
	}
	s.openFolder()
	defer func() { err = s.folder.Ended(err) }()
	if s.id, err = identify(s.cfg.FS, &s.cfg); err != nil {
		return err
	}
	if err := prepareFirstStart(ctx, s); err != nil {
		return err
	}
	// A killed process may have left the name of its identity unsynced.
	if err := s.cfg.FS.SyncDir(s.cfg.Dir); err != nil {
		return err
	}
	s.cluster.Store(uint64(s.id.Cluster))
	s.pool = rpc.NewPool(s.id.Cluster, s.cfg.Dialer)
	s.pool.Identify(s.id.Node)
	s.callers = rpc.NewCallers(s.pool)
	s.group = newGroup(s)
	s.logDisk = handover.NewDisk(s.cfg.FS, s.cfg.Dir)
	s.fitness = newFitness(s)
	s.cfg.Now = s.group.Guard().Now // only the guard reads the machine's clock, which may be wrong
	if err := s.startNode(ctx, replica.Config{
		ID: s.id.Node, Dir: s.cfg.Dir, FS: s.cfg.FS, LogFS: s.logDisk, Bootstrap: s.cfg.Bootstrap, Logger: s.logger, Tick: s.cfg.Tick, SegmentBytes: s.cfg.Segment, Clock: s.cfg.Clock,
		Reserve: s.cfg.Reserve, CacheBytes: cacheShare(s.cfg.Memory), FeedBytes: s.cfg.FeedBytes, Level: s.cfg.Level, Committed: s.scatter.Committed,
	}); err != nil {
		return err
	}
	if err := s.keepAddress(); err != nil {
		return err
	}
	if s.certs, err = loadCerts(s); err != nil {
		return err
	}
	if err := s.group.LookAtMap(); err != nil { // it says which callers are let in
		return err
	}
	if err := s.certs.KeepLocalKeys(); err != nil {
		return err
	}
	s.group.Open()
	if s.node.Applied() > 0 && len(s.cfg.Join) > 0 {
		s.logger.Info("--join only helps to find the other masters: the folder says which cluster this one is of", "cluster", s.id.Cluster)
	}
	if err := s.startAdmin(); err != nil {
		return err
	}
	s.startPage()
	s.grpc = rpc.NewServer(s.clusterID, metapb.Cluster_JoinMaster_FullMethodName,
		metapb.Raft_Messages_FullMethodName, metapb.Raft_Snapshot_FullMethodName,
		authpb.Auth_Describe_FullMethodName, authpb.Auth_Join_FullMethodName, authpb.Auth_Renew_FullMethodName)
	s.grpc.Secure(s.certs.Ring(), guard{s})
	metapb.RegisterMetaServer(overdue{s.grpc, s.logger}, s)
	metapb.RegisterClusterServer(s.grpc, s)
	metapb.RegisterFeedServer(s.grpc, s)
	metapb.RegisterObjectsServer(s.certs.Announcing(s.grpc), objectsService(s))
	volumepb.RegisterVolumesServer(s.grpc, volumesService(s))
	metapb.RegisterWebhooksServer(s.certs.Announcing(s.grpc), webhooksService(s))
	mirrorpb.RegisterMirrorsServer(s.grpc, mirrorsService(s))
	adminpb.RegisterClassesServer(s.certs.Announcing(s.grpc), classesService(s))
	adminpb.RegisterRatesServer(s.certs.Announcing(s.grpc), ratesService(s))
	metapb.RegisterRaftServer(s.grpc, s.group)
	s.offloads = newOffloads(s)
	metapb.RegisterErrandServer(s.grpc, s.offloads)
	metapb.RegisterIntegrityServer(s.grpc, s.scrubber)
	adminpb.RegisterAdminServer(s.certs.Announcing(leader.Settling{To: s.grpc, Term: s.duties}), audited{s})
	metapb.RegisterFitnessServer(s.grpc, s.fitness)
	probe.Register(s.grpc)
	rpc.RegisterDaemon(s.grpc, s.pool)
	authpb.RegisterAuthServer(s.certs.Announcing(s.grpc), s.certs)
	s.wg.Go(func() {
		if err := s.grpc.Serve(s.listener); err != nil && s.ctx.Err() == nil {
			s.logger.Error("the gRPC service ended", "err", err)
		}
	})
	if s.cfg.Listener == nil {
		s.grpc.ServeLocal(s.Addr())
	}
	// A master that is not admitted yet joins gossip later.
	if err := s.startGossip(nil); err != nil {
		return err
	}
	s.wg.Go(s.watchSpace)
	s.wg.Go(func() { s.fitness.Run(s.ctx) })
	s.wg.Go(s.group.FollowMap)
	s.wg.Go(s.certs.Follow)
	s.wg.Go(s.member)
	s.wg.Go(func() { s.scrubber.Run(s.ctx) })
	s.wg.Go(func() { s.group.Lead(s.lead) })
	s.wg.Go(func() {
		select {
		case <-s.node.Done():
			s.Fail(s.folder.Ended(s.node.Err()))
		case <-s.ctx.Done():
		}
	})
	return nil
}

func (s *Server) startAdmin() (err error) {
	registry := s.cfg.Registry
	if registry == nil {
		registry = adminhttp.NewRegistry()
	}
	s.metrics = newMetrics(registry, s)
	if s.cfg.AdminListen == "" {
		return nil
	}
	if s.admin, err = adminhttp.Serve(adminhttp.Config{
		Addr: s.cfg.AdminListen, Registry: registry, Health: s.health, Ring: s.certs.Ring(), Guard: guard{s}, Open: s.cfg.AdminOpen,
	}); err != nil {
		return err
	}
	s.logger.Info("admin", "address", s.admin.Addr())
	return nil
}

// health returns the error for /healthz. A master that knows no leader cannot serve.
func (s *Server) health() error {
	if err := errors.Join(s.Err(), s.logDisk.Err()); err != nil {
		return err
	}
	if st := s.node.Status(); !st.Leading && st.Leader == 0 {
		return errors.New("no master leads now")
	}
	return nil
}

func (s *Server) clusterID() dfs.ClusterID { return dfs.ClusterID(s.cluster.Load()) }

// Name returns the name of the master.
func (s *Server) Name() string { return s.cfg.Name }

// Leading reports whether this master leads.
func (s *Server) Leading() bool { return s.node.Status().Leading }

// Close hands leadership over, ends all that runs, and closes the state.
func (s *Server) Close() error {
	if s.node != nil && s.node.Status().Leading {
		ctx, cancel := context.WithTimeout(s.ctx, stopTimeout)
		if err := s.handOver(ctx, anyMaster); err != nil {
			s.logger.Info("leadership not handed over", "err", err)
		}
		cancel()
	}
	return s.release(false)
}

// Abandon ends the master as a crash would: it flushes nothing and hands nothing over. For tests.
func (s *Server) Abandon() error { return s.release(true) }

// release ends what Start has begun, in reverse order. The node ends last, because the store must not be read after
// it is closed.
func (s *Server) release(crash bool) (err error) {
	s.once.Do(func() {
		s.cancel()
		if s.admin != nil {
			err = s.admin.Close()
		}
		if s.page != nil {
			err = errors.Join(err, s.page.Close())
		}
		if s.grpc != nil {
			s.grpc.Stop()
		} else if s.listener != nil {
			err = errors.Join(err, s.listener.Close())
		}
		if s.group != nil {
			s.group.Close()
		}
		s.wg.Wait()
		if s.node != nil {
			end := s.node.Close
			if crash {
				end = s.node.Abandon
			}
			err = errors.Join(err, end())
		}
		s.mu.Lock()
		g := s.gossip
		s.mu.Unlock()
		if g != nil {
			err = errors.Join(err, g.Close())
		}
		if s.socket != nil {
			err = errors.Join(err, s.socket.Shutdown())
		}
		if s.pool != nil {
			err = errors.Join(err, s.pool.Close())
		}
		if s.lock != nil {
			err = errors.Join(err, s.lock.Close())
		}
	})
	return err
}
