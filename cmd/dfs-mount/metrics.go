package main

import (
	"github.com/prometheus/client_golang/prometheus"

	"dfs/client"
	"dfs/client/diskcache"
)

// clientMetrics has the counts of a mount's client.
type clientMetrics struct{ fs *client.FS }

func (m clientMetrics) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, out) }

func (m clientMetrics) Collect(out chan<- prometheus.Metric) {
	counter := func(name, help string, n uint64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.CounterValue, float64(n))
	}
	gauge := func(name, help string, n int64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, float64(n))
	}
	st := m.fs.Stats()
	counter("dfs_client_leader_reads_total", "Calls to the leader that change nothing.", st.Asked)
	counter("dfs_client_commit_waits_total", "Waits until the leader has the queued changes.", st.CommitWaits)
	counter("dfs_client_recalls_total", "Recalls that the leader has sent.", st.Recalls)
	limited := prometheus.NewDesc("dfs_client_rate_waited_seconds_total", "Time that calls have waited for rate limits.", nil, nil)
	out <- prometheus.MustNewConstMetric(limited, prometheus.CounterValue, float64(m.fs.Activity().Total().GetLimitedNanos())/1e9)
	counter("dfs_client_name_timeouts_total", "Waits of a second or more until the kernel's names in a locked folder had timed out: changes of that folder have stood still.", st.Timeouts.Names)
	counter("dfs_client_page_timeouts_total", "Leases that ended before the kernel had dropped the file's pages: a mapping may have shown old bytes.", st.Timeouts.Pages)
	counter("dfs_client_write_timeouts_total", "Leases that ended in the middle of a stalled write: another mount may have seen a part of it.", st.Timeouts.Writes)
	counter("dfs_client_fetches_total", "Reads from chunk servers.", st.Fetched)
	counter("dfs_client_fetched_bytes_total", "Bytes that chunk servers have returned.", st.FetchedBytes)
	counter("dfs_client_fetch_misses_total", "Reads of programs that no read-ahead had begun to fetch.", st.Unforeseen)
	counter("dfs_client_cache_hits_total", "Reads from the cache in memory.", st.Cache.Hits)
	counter("dfs_client_appended_bytes_total", "Payload of appended records.", st.Append.Bytes)
	counter("dfs_client_sent_bytes_total", "Payload that was sent for them, with copies and parity.", st.Append.Sent)
	var disk diskcache.Stats
	if c := m.fs.DiskCache(); c != nil {
		disk = c.Stats()
	}
	counter("dfs_client_disk_cache_hit_bytes_total", "Bytes that the disk cache has returned.", disk.Hit)
	counter("dfs_client_disk_cache_missed_bytes_total", "Bytes that the disk cache did not have.", disk.Missed)
	counter("dfs_client_disk_cache_errors_total", "Failed or late reads and writes of the disk cache, and damaged pages.", disk.Errors)
	gauge("dfs_client_metadata_cache_bytes", "Memory that cached names, attributes and extents take.", st.MetadataBytes)
	gauge("dfs_client_metadata_cache_limit_bytes", "Memory that the metadata cache may take now.", st.MetadataLimit)
	gauge("dfs_client_disk_cache_bytes", "Space that the disk cache takes.", disk.Used)
	gauge("dfs_client_disk_cache_limit_bytes", "Space that the disk cache may take; 0 without one.", disk.Limit)
}
