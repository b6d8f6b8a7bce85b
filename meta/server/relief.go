package server

import (
	"sync/atomic"
	"time"

	"dfs"
	"dfs/gossip"
	"dfs/meta"
)

// Bounds of relief.
const (
	reliefPause = 20       // the next look at the history comes after so many times the length of the last one
	reliefBytes = 64 << 20 // refused writers get history if a server gains so much,
	reliefPart  = 64       // or this part of its space
)

// relief knows whether the end of history would help the chunk servers that are short of space. Another program may have
// filled the disk of a server that holds hardly any.
type relief struct {
	useless atomic.Bool // not even to refused writers

	// Only yieldSpace uses these.
	gain map[dfs.NodeID]uint64 // the most bytes that each server would free
	next time.Time             // of the next look
}

// look finds out what each server would free, unless the last look was too recent.
func (r *relief) look(frozen func(func(meta.View) error) error, m *dfs.ClusterMap) error {
	began := time.Now()
	if began.Before(r.next) {
		return nil
	}
	return frozen(func(v meta.View) error {
		chunks, err := v.Freeable()
		if err != nil {
			return err
		}
		r.gain = map[dfs.NodeID]uint64{}
		for id, n := range chunks {
			for _, server := range m.Acting[id.PG(m.Buckets)] {
				r.gain[server] += n / uint64(id.Layout().Data())
			}
		}
		r.next = time.Now().Add(max(yieldEvery, reliefPause*time.Since(began)))
		return nil
	})
}

// helps reports whether history would end the shortage of one of the servers. With refused, room for writers is enough.
func (r *relief) helps(short []gossip.Member, refused bool) bool {
	ends, some := false, false
	for _, m := range short {
		ends = ends || m.Free+r.gain[m.ID] >= m.Total/reclaimShort
		some = some || r.gain[m.ID] >= min(reliefBytes, m.Total/reliefPart)
	}
	r.useless.Store(len(short) > 0 && !ends && !some)
	return ends || refused && some
}

// shortServers lists the chunk servers with little free space.
func shortServers(g *gossip.Node) (short []gossip.Member) {
	if g == nil {
		return nil
	}
	for _, m := range g.Members() {
		if m.Alive && m.Total > 0 && m.Free < m.Total/reclaimShort {
			short = append(short, m)
		}
	}
	return short
}
