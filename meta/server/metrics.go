package server

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"dfs"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/mirrors"
)

// metrics has the figures that are counted as things happen.
type metrics struct {
	calls     prometheus.Counter
	mutations prometheus.Counter
	seconds   prometheus.Histogram
	refused   *prometheus.CounterVec // by reason
}

// mutate counts a request that began at start.
func (m *metrics) mutate(changes int, start time.Time) {
	m.mutations.Add(float64(changes))
	m.seconds.Observe(time.Since(start).Seconds())
}

// newMetrics registers a master's figures. Most are computed when Prometheus reads them.
func newMetrics(r prometheus.Registerer, s *Server) *metrics {
	m := &metrics{
		calls: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "dfs", Subsystem: "master", Name: "calls_total", Help: "Calls with a certificate, other than those of masters and chunk servers.",
		}),
		mutations: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "dfs", Subsystem: "master", Name: "mutations_total", Help: "Changes that clients asked for.",
		}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "dfs", Subsystem: "master", Name: "mutate_seconds", Help: "Time of a request with changes, until it is answered.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "dfs", Subsystem: "master", Name: "failures_total", Help: "Requests that failed and may be tried again, by reason.",
		}, []string{"reason"}),
	}
	r.MustRegister(m.calls, m.mutations, m.seconds, m.refused, prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "dfs", Subsystem: "master", Name: "raft_dropped_total", Help: "Batches of Raft messages that a full queue did not take.",
	}, func() float64 { return float64(s.group.Dropped()) }))
	gauge := func(name, help string, fn func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "dfs", Subsystem: "master", Name: name, Help: help}, fn))
	}
	gauge("leading", "1 while this master leads.", func() float64 {
		if s.node.Status().Leading {
			return 1
		}
		return 0
	})
	gauge("term", "Raft's term.", func() float64 { return float64(s.node.Status().Term) })
	gauge("applied_index", "Index of the last applied entry of the log.", func() float64 { return float64(s.node.Applied()) })
	gauge("store_disk_bytes", "Bytes of the rows on disk.", func() float64 { d, _ := s.node.Usage(); return float64(d) })
	gauge("store_memory_bytes", "Bytes that the store keeps in memory.", func() float64 { _, m := s.node.Usage(); return float64(m) })
	gauge("sessions", "Sessions of clients that this leader knows; 0 on others.", func() float64 {
		l := s.leading.Load()
		if l == nil {
			return 0
		}
		return float64(l.sessionCount())
	})
	gauge("leases", "Leases that this leader has granted; 0 on others.", func() float64 {
		if l := s.leading.Load(); l != nil {
			return float64(l.leases.Count())
		}
		return 0
	})
	gauge("leases_limit", "Leases that this leader has room for now; 0 on others.", func() float64 {
		if l := s.leading.Load(); l != nil {
			return float64(l.leases.Most())
		}
		return 0
	})
	gauge("feed_bytes", "Bytes of the latest events, which this master keeps for the change feed.", func() float64 { return float64(s.node.Events().Bytes()) })
	gauge("feed_readers", "Readers of the change feed that wait at this leader; 0 on others.", func() float64 {
		if l := s.leading.Load(); l != nil {
			return float64(l.feedWaiters.Len())
		}
		return 0
	})
	gauge("changes_waiting", "Changes that wait for their turn at this leader; 0 on others.", func() float64 {
		l := s.leading.Load()
		if l == nil {
			return 0
		}
		return float64(l.intake.Waiting())
	})
	gauge("reads_waiting", "Reads that wait for their turn at this leader; 0 on others.", func() float64 {
		if l := s.leading.Load(); l != nil {
			return float64(l.reads.Waiting())
		}
		return 0
	})
	gauge("map_epoch", "Epoch of the cluster map that this master has.", func() float64 { return float64(s.mapNow().Epoch) })
	gauge("raft_queue", "Batches of Raft messages that wait to be sent.", func() float64 { return float64(s.group.Queued()) })
	r.MustRegister(keepingMetrics{s.group, func() bool { return s.leading.Load() != nil }}, statusMetrics{s.ctx, s.Status}, mirrors.Metrics(s.backupAges), rateMetrics{s.leadingRates})
	return m
}

// keepIdentity writes down which cluster has admitted this master.
func (s *Server) keepIdentity(id masterdir.Identity) error {
	return masterdir.WriteIdentity(s.cfg.FS, s.cfg.Dir, id)
}

// capacity returns the raw bytes that the servers of a class have for data, as gossip reports them.
func (s *Server) capacity(c dfs.Class) (total, free uint64) {
	g := s.gossipNode()
	if g == nil {
		return 0, 0
	}
	m := s.mapNow()
	for _, member := range g.Members() {
		server := m.Server(member.ID)
		if server == nil || server.State == dfs.ServerGone || server.Class != c {
			continue
		}
		total += member.Room()
		if server.State == dfs.ServerUp && member.Alive {
			free += member.Free
		}
	}
	return total, free
}
