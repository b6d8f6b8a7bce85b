package server

import (
	"sync"
	"time"

	"dfs"
)

// silentMost is how long a chunk server may be silent. It reports its chunks three times as often.
const silentMost = 30 * time.Second

// silent has the chunk servers that are up, and that the leader hears nothing from. Such a server answers probes, but looks
// for the masters at old addresses: it has an old map, and repairs nothing.
type silent struct {
	mu    sync.Mutex
	since map[dfs.NodeID]time.Time
}

// look notes the servers of a map that gossip does not know as alive.
func (s *silent) look(m *dfs.ClusterMap, alive map[dfs.NodeID]bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := map[dfs.NodeID]time.Time{}
	for _, x := range m.Servers {
		if serves(m, x.ID) && !alive[x.ID] {
			if next[x.ID] = s.since[x.ID]; next[x.ID].IsZero() {
				next[x.ID] = now
			}
		}
	}
	s.since = next
}

// heard notes a call of a server.
func (s *silent) heard(id dfs.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.since, id)
}

// tooLong reports whether a server has been silent for more than silentMost.
func (s *silent) tooLong(id dfs.NodeID, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	since, is := s.since[id]
	return is && now.Sub(since) > silentMost
}
