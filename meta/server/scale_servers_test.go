package server

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/meta"
	"dfs/placement"
	"dfs/proto/adminpb"
)

// BenchmarkScaleServers measures a status of a leader with many chunk servers, which only answer probes. Run it with
// -benchtime 1x.
func BenchmarkScaleServers(b *testing.B) {
	for _, size := range []uint64{100, 1000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			s := startMaster(b, func(c *Config) { c.Tick, c.FormatLevel = 0, meta.Level })
			leads(b, s)
			status := func() *adminpb.StatusReply {
				st, err := s.Status(b.Context(), &adminpb.StatusRequest{})
				if err != nil {
					b.Fatal(err)
				}
				return st
			}
			var joins sync.WaitGroup
			for id := range size {
				addr := startFakeChunk(b, 1+id).addr
				joins.Go(func() { joinServer(b, s, 1+id, addr) })
			}
			joins.Wait()
			for end := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
				if m := s.mapNow(); len(m.Servers) == int(size) && !placement.TooFewGroups(m.Servers, m.Buckets) && status().Groups[0].Misplaced == 0 {
					break
				}
				if time.Now().After(end) {
					b.Fatalf("the groups do not come to rest: %v", status().Groups)
				}
			}
			// Without gossip the leader probes all servers each second. The median leaves that out.
			times := make([]time.Duration, 201)
			for i := range times {
				times[i] = processorTimeOf(b, func() { status() })
			}
			slices.Sort(times)
			b.ReportMetric(times[len(times)/2].Seconds()*1000, "cpu-ms/status")
			b.ReportMetric(float64(s.mapNow().Buckets), "groups")
		})
	}
}
