package placement

import (
	"slices"
	"sync"

	"dfs"
)

// memoRings is how many rings a Memo keeps of each class. A leader asks for three: of the servers that are up, of those that are up
// or down, and without those that are down for too long.
const memoRings = 3

// Memo has the functions of this package, and keeps their rings and rows. It places again only when the servers that
// take data, their weights or their domains have changed. The zero value is ready, and safe for concurrent use.
type Memo struct {
	mu    sync.Mutex
	known [dfs.ClassesMax][]*placed // the one that was used last comes first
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
	p, key := m.findLocked(servers, l.Class(), takes), rowsKey{l, buckets}
	if p.rows[key] == nil {
		p.rows[key] = p.ring.Assign(l, buckets)
	}
	return p.ring, slices.AppendSeq(make([][]dfs.NodeID, 0, buckets), slices.Chunk(slices.Concat(p.rows[key]...), l.Width()))
}

// ring returns the ring of the servers whose state takes data.
func (m *Memo) ring(servers []dfs.Server, c dfs.Class, takes func(dfs.ServerState) bool) *Ring {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.findLocked(servers, c, takes).ring
}

// +checklocks:m.mu
func (m *Memo) findLocked(servers []dfs.Server, c dfs.Class, takes func(dfs.ServerState) bool) *placed {
	servers = OfClass(servers, c)
	facts := make([]fact, len(servers))
	for i, s := range servers {
		facts[i] = fact{s.ID, s.Weight, s.Zone, s.Host, takes(ringState(s)), s.State == dfs.ServerGone}
	}
	var p *placed
	if i := slices.IndexFunc(m.known[c], func(p *placed) bool { return slices.Equal(p.facts, facts) }); i >= 0 {
		p = m.known[c][i]
		m.known[c] = slices.Delete(m.known[c], i, i+1)
	} else {
		p = &placed{facts: facts, ring: newRing(servers, takes), rows: map[rowsKey][][]dfs.NodeID{}}
	}
	m.known[c] = append([]*placed{p}, m.known[c][:min(len(m.known[c]), memoRings-1)]...)
	return p
}
