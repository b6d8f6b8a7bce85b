package gateway

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	requests, byKey, bytes *prometheus.CounterVec
	seconds                *prometheus.HistogramVec
	expired                prometheus.Counter
	posts                  *prometheus.CounterVec
}

func newMetrics(g *Gateway) *metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	m := &metrics{
		requests: counter("dfs_s3_requests_total", "Requests, by operation and by S3's error code or OK.", "operation", "code"),
		byKey:    counter("dfs_s3_key_requests_total", "Requests, by the name of their access key. Those without a valid one have none.", "key"),
		bytes:    counter("dfs_s3_bytes_total", "Bytes of objects that access keys have read and written.", "key", "direction"),
		posts:    counter("dfs_s3_webhook_posts_total", "Posts to webhooks, by name and by result: acknowledged or failed.", "webhook", "result"),
		expired:  prometheus.NewCounter(prometheus.CounterOpts{Name: "dfs_s3_expired_total", Help: "Objects and versions that lifecycle rules have removed."}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "dfs_s3_request_seconds", Help: "Time from the head of a request to the end of its answer.", Buckets: prometheus.ExponentialBuckets(0.00025, 4, 10),
		}, []string{"operation"}),
	}
	g.cfg.Registry.MustRegister(m.requests, m.byKey, m.bytes, m.seconds, m.expired, m.posts,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "dfs_s3_active_requests", Help: "Requests under way."}, func() float64 { return float64(g.active.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "dfs_s3_appended_bytes_total", Help: "Payload that went to chunk servers."}, func() float64 { return float64(g.store.Stats().Bytes) }),
	)
	return m
}

func (m *metrics) count(r *request) {
	op := &r.op
	m.requests.WithLabelValues(op.Kind, cmp.Or(r.code, "OK")).Inc()
	m.byKey.WithLabelValues(op.AccessKey).Inc()
	m.seconds.WithLabelValues(op.Kind).Observe(op.Took.Seconds())
	if op.Read > 0 {
		m.bytes.WithLabelValues(op.AccessKey, "read").Add(float64(op.Read))
	}
	if op.Written > 0 {
		m.bytes.WithLabelValues(op.AccessKey, "written").Add(float64(op.Written))
	}
}
