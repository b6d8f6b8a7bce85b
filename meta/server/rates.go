package server

import (
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"dfs/meta"
	"dfs/meta/rates"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// leadRates makes a term's part of rate limits.
func leadRates(l *leadership) *rates.Leader {
	return rates.Lead(l.duties, rates.Config{
		Sessions: l.connected,
		Volumes: func(ctx context.Context, name string) ([]*adminpb.RateLimit, error) {
			return l.volumes.Named(ctx, name)
		},
	})
}

func ratesService(s *Server) *rates.Service {
	return &rates.Service{Leader: func(ctx context.Context) (*rates.Leader, error) {
		return ask(ctx, s.leader, func(l *leadership) (*rates.Leader, error) { return l.rates, nil })
	}}
}

// sharesOf answers the part of a heartbeat that is about rate limits.
func sharesOf(ctx context.Context, l *leadership, session meta.Session, report *metapb.RateReport) ([]*metapb.RateShare, error) {
	rights, _ := rightsOf(l, session.ID, 0)
	return l.rates.Shares(rates.Caller{Session: session, Identity: rpc.Identity(ctx), Volume: rights.Volume}, report)
}

func (s *Server) leadingRates() *rates.Leader {
	if l := s.leading.Load(); l != nil {
		return l.rates
	}
	return nil
}

// rateMetrics has the leader's figures of rate limits.
type rateMetrics struct{ leader func() *rates.Leader } // which returns nil on a follower

// ratesExported bounds the limits with series of their own. Those that hold calls back come first.
const ratesExported = 1000

var (
	rateLimitMetric  = prometheus.NewDesc("dfs_master_rate_limit", "A rate limit, each second; only the leader has this.", []string{"kind", "name", "unit"}, nil)
	rateUsedMetric   = prometheus.NewDesc("dfs_master_rate_used_total", "What the sessions under a rate limit have used; only the leader has this.", []string{"kind", "name", "unit"}, nil)
	rateWaitedMetric = prometheus.NewDesc("dfs_master_rate_waited_seconds_total", "Time that calls have waited for a rate limit; only the leader has this.", []string{"kind", "name"}, nil)
)

func (rateMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- rateLimitMetric
	out <- rateUsedMetric
	out <- rateWaitedMetric
}

func (m rateMetrics) Collect(out chan<- prometheus.Metric) {
	l := m.leader()
	if l == nil {
		return
	}
	seen := map[[2]string]bool{} // two controllers may have volumes with one name, and a repeated series would fail the whole scrape
	for _, row := range l.List(ratesExported).Rows {
		kind, name := rates.KindText(row.Limit.Kind), strings.ToValidUTF8(string(row.Limit.Name), "?")
		if seen[[2]string{kind, name}] {
			continue
		}
		seen[[2]string{kind, name}] = true
		export := func(unit string, limit uint64, used float64) {
			if out <- prometheus.MustNewConstMetric(rateUsedMetric, prometheus.CounterValue, used, kind, name, unit); limit > 0 {
				out <- prometheus.MustNewConstMetric(rateLimitMetric, prometheus.GaugeValue, float64(limit), kind, name, unit)
			}
		}
		export("read_bytes", row.Limit.Read, row.Total.Read)
		export("written_bytes", row.Limit.Write, row.Total.Write)
		export("operations", row.Limit.Operations, row.Total.Operations)
		out <- prometheus.MustNewConstMetric(rateWaitedMetric, prometheus.CounterValue, row.Total.Waited, kind, name)
	}
}
