package placement

import (
	"slices"
	"sync"

	"dfs"
)

// memoRings is how many rings a Memo keeps. A leader asks for three: of the servers that are up, of those that are up
// or down, and without those that are down for too long.
const memoRings = 3

// Memo has the functions of this package, and keeps their rings and rows. It places again only when the servers that
// take data, their weights or their domains have changed. The zero value is ready, and safe for concurrent use.
type Memo struct {
	mu    sync.Mutex
	known []*placed // the one that was used last comes first
}

// placed is a ring, and the rows that were computed from it.
type placed struct {
	facts []fact
	ring  *Ring
	rows  map[rowsKey][][]dfs.NodeID
}

// fact is all that a ring takes from a server.
type fact struct {
	id          dfs.NodeID
	weight      uint32
	zone, host  string
	takes, gone bool
}

type rowsKey struct {
	layout  dfs.Layout
	buckets uint32
}

// Assign is the function Assign.
func (m *Memo) Assign(servers []dfs.Server, l dfs.Layout, buckets uint32) [][]dfs.NodeID {
	_, rows := m.place(servers, upOrDown, l, buckets)
	return rows
}

// place returns the ring of the servers whose state takes data, and a copy of its rows.
func (m *Memo) place(servers []dfs.Server, takes func(dfs.ServerState) bool, l dfs.Layout, buckets uint32) (*Ring, [][]dfs.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p, key := m.findLocked(servers, takes), rowsKey{l, buckets}
	if p.rows[key] == nil {
		p.rows[key] = p.ring.Assign(l, buckets)
	}
	return p.ring, slices.AppendSeq(make([][]dfs.NodeID, 0, buckets), slices.Chunk(slices.Concat(p.rows[key]...), l.Width()))
}

// ring returns the ring of the servers whose state takes data.
func (m *Memo) ring(servers []dfs.Server, takes func(dfs.ServerState) bool) *Ring {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.findLocked(servers, takes).ring
}

// +checklocks:m.mu
func (m *Memo) findLocked(servers []dfs.Server, takes func(dfs.ServerState) bool) *placed {
	facts := make([]fact, len(servers))
	for i, s := range servers {
		facts[i] = fact{s.ID, s.Weight, s.Zone, s.Host, takes(ringState(s)), s.State == dfs.ServerGone}
	}
	var p *placed
	if i := slices.IndexFunc(m.known, func(p *placed) bool { return slices.Equal(p.facts, facts) }); i >= 0 {
		p = m.known[i]
		m.known = slices.Delete(m.known, i, i+1)
	} else {
		p = &placed{facts: facts, ring: newRing(servers, takes), rows: map[rowsKey][][]dfs.NodeID{}}
	}
	m.known = append([]*placed{p}, m.known[:min(len(m.known), memoRings-1)]...)
	return p
}
