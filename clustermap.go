package dfs

import (
	"sort"
	"time"
)

// DrillMax bounds how long a drill may take a server away.
const DrillMax = 10 * time.Minute

// ServerState is the state that the masters have given a chunk server.
type ServerState uint8

// States of a chunk server. Gossip suggests, a Raft command decides.
const (
	ServerUp    ServerState = iota + 1 // in acting sets
	ServerDown                         // out of acting sets until it is back
	ServerDrain                        // serves reads, gets no new chunks
	ServerGone                         // removed for ever
)

func (s ServerState) String() string {
	switch s {
	case ServerUp:
		return "up"
	case ServerDown:
		return "down"
	case ServerDrain:
		return "drain"
	case ServerGone:
		return "gone"
	}
	return "unknown"
}

// Server is one chunk server of the cluster map.
type Server struct {
	ID     NodeID
	Name   string // unique in the cluster, for people: chunk-1
	Addr   string // host:port of its gRPC service
	Host   string // failure domains, smallest first after the server itself
	Zone   string
	Weight uint32 // share of the data; by default its capacity in GiB, at least 1
	State  ServerState
	// Told is the weight that the server has reported, if the masters have replaced it because of the room on its
	// disks. Otherwise it is 0.
	Told uint32

	// Set by an admin. They stay when the server joins again.
	Leaving  bool  // it is being drained, also after it was down
	Weighted bool  // Weight stays
	Until    int64 // Unix seconds up to which it may be down without being replaced; 0: no such time
	Class    Class
}

// ClusterMap is the servers and all acting sets, under one epoch number.
type ClusterMap struct {
	Cluster ClusterID
	Epoch   Epoch
	Buckets uint32 // placement groups per layout; the leader doubles them as servers join
	Servers []Server
	// Home holds the servers of each placement group of each layout in use. The masters store
	// it, and send it. The position is the fragment index; zero is a position without a
	// server so far. A server that is down keeps its position.
	Home map[PG][]NodeID
	// Acting holds the servers that the group's chunks live on now. It is Home with
	// a hole (zero) for each server that is not there; Derive computes it.
	Acting map[PG][]NodeID
	// Settings has the cluster's settings that an admin has set, see Settings. The Go map is never modified.
	Settings map[string]string
}

// Derive computes Acting from Home and the servers' states: a position acts when
// its server is up or draining. Call it once after making or decoding a map, before the map is
// shared.
func (m *ClusterMap) Derive() {
	live := make(map[NodeID]bool, len(m.Servers))
	for i := range m.Servers {
		if st := m.Servers[i].State; st == ServerUp || st == ServerDrain {
			live[m.Servers[i].ID] = true
		}
	}
	m.Acting = make(map[PG][]NodeID, len(m.Home))
	for pg, home := range m.Home {
		acting := make([]NodeID, len(home))
		for i, id := range home {
			if live[id] {
				acting[i] = id
			}
		}
		m.Acting[pg] = acting
	}
}

// Server finds a server by id; nil when the map has none.
func (m *ClusterMap) Server(id NodeID) *Server {
	// The maps of the masters have their servers in order. A program may make one that has not.
	if i := sort.Search(len(m.Servers), func(i int) bool { return m.Servers[i].ID >= id }); i < len(m.Servers) && m.Servers[i].ID == id {
		return &m.Servers[i]
	}
	for i := range m.Servers {
		if m.Servers[i].ID == id {
			return &m.Servers[i]
		}
	}
	return nil
}

// ActingOf is the acting set of the chunk's placement group, nil when its
// layout has none yet.
func (m *ClusterMap) ActingOf(c ChunkID) []NodeID {
	if m.Buckets == 0 {
		return nil
	}
	return m.Acting[c.PG(m.Buckets)]
}
