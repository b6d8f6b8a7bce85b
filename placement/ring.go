// Package placement decides on which servers a placement group should live. It is pure. From servers,
// weights, failure domains and a group it computes an ordered list of servers, which is the same on every
// machine and in every version. Golden files in testdata fix its results, like a disk format.
//
// Each server has points on a ring of 64 bits, in proportion to its weight. A group walks clockwise from
// its own point. At each step it looks at the least used hosts in the least used zones, and takes the
// first server that does not have more than its share. So the fragments of a group are as far apart as
// the topology allows. After that, no server has more than a tenth above its share, as far as there is a
// choice.
//
// Assign says where a group should be. Next says what the leader should commit now. They differ while
// servers are away or data has not moved yet.
package placement

import (
	"cmp"
	"math/bits"
	"slices"

	"dfs"
)

// Ring has the points of the servers that take data. It never changes.
type Ring struct {
	servers []dfs.Server // sorted by id, without those that are gone
	takes   []bool       // which servers take data and have points
	takers  int          // number of servers that take data
	domains []domain     // of each server
	census  census
	points  []point // sorted by hash
}

type point struct {
	hash   uint64
	server int32 // index in servers
}

// domain is the failure domain of a server, as small numbers.
type domain struct{ zone, host int }

// pointsMax is the number of points of the heaviest server, which has at least a fourth of it. More
// points spread better, but cost memory and time.
const pointsMax = 512

// NewRing returns the ring of the servers that are up or down. A server that drains or is gone gets no
// data. The order of servers does not matter.
func NewRing(servers []dfs.Server) *Ring {
	return newRing(servers, upOrDown)
}

// OfClass returns the servers of one class. Each class has a ring of its own, so servers of others move nothing in it.
func OfClass(servers []dfs.Server, c dfs.Class) []dfs.Server {
	other := func(s dfs.Server) bool { return s.Class != c }
	if !slices.ContainsFunc(servers, other) {
		return servers
	}
	return slices.DeleteFunc(slices.Clone(servers), other)
}

func upOrDown(s dfs.ServerState) bool { return s == dfs.ServerUp || s == dfs.ServerDown }

// ringState returns the state by which a server gets data. One that goes down during or after its drain gets none.
func ringState(s dfs.Server) dfs.ServerState {
	if s.Leaving && s.State == dfs.ServerDown {
		return dfs.ServerDrain
	}
	return s.State
}

func newRing(servers []dfs.Server, takes func(dfs.ServerState) bool) *Ring {
	r := &Ring{}
	for _, s := range servers {
		if s.State != dfs.ServerGone {
			s.Weight = max(s.Weight, 1)
			r.servers = append(r.servers, s)
		}
	}
	slices.SortFunc(r.servers, func(a, b dfs.Server) int { return cmp.Compare(a.ID, b.ID) })
	r.number()
	for _, s := range r.servers {
		r.takes = append(r.takes, takes(ringState(s)))
	}
	shift := r.shift()
	for i, s := range r.servers {
		if !r.takes[i] {
			continue
		}
		r.takers++
		base := mix(uint64(s.ID))
		for n := range max(uint64(s.Weight)<<16>>shift, 1) {
			r.points = append(r.points, point{mix(base + n), int32(i)})
		}
	}
	r.points, r.census = sorted(r.points), r.takeCensus()
	return r
}

// sorted returns points in the order of their hashes. These are evenly spread, so their top bits nearly sort them.
func sorted(points []point) []point {
	top := bits.Len(uint(len(points) / 8))
	ends := make([]int32, 1<<top+1)
	for _, p := range points {
		ends[p.hash>>(64-top)+1]++
	}
	for i := 1; i < len(ends); i++ {
		ends[i] += ends[i-1]
	}
	out := make([]point, len(points))
	for _, p := range points {
		end := &ends[p.hash>>(64-top)]
		out[*end] = p
		*end++
	}
	from := int32(0)
	for _, end := range ends {
		slices.SortFunc(out[from:end], func(a, b point) int { return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.server, b.server)) })
		from = end
	}
	return out
}

// shift returns the scale from weights to numbers of points, weight<<16>>shift. It changes by powers of
// four, when the weight of the heaviest server passes such a power. Between two changes the points of a
// server do not depend on the other servers. So a change of the servers moves as little as possible.
func (r *Ring) shift() uint {
	var heaviest uint64
	for i, s := range r.servers {
		if r.takes[i] {
			heaviest = max(heaviest, uint64(s.Weight))
		}
	}
	shift := uint(0)
	for heaviest<<16>>shift > pointsMax {
		shift += 2
	}
	return shift
}

// number gives each zone, and each host in a zone, a small number. A server without a host is a host of
// its own. All servers without a zone are in one zone.
func (r *Ring) number() {
	type host struct {
		zone, name string
		alone      dfs.NodeID
	}
	zones, hosts := map[string]int{}, map[host]int{}
	for _, s := range r.servers {
		h := host{zone: s.Zone, name: s.Host}
		if s.Host == "" {
			h.alone = s.ID
		}
		if _, ok := zones[s.Zone]; !ok {
			zones[s.Zone] = len(zones)
		}
		if _, ok := hosts[h]; !ok {
			hosts[h] = len(hosts)
		}
		r.domains = append(r.domains, domain{zones[s.Zone], hosts[h]})
	}
}

// mix is splitmix64's finalizer (Steele et al. 2014). It must never change.
func mix(z uint64) uint64 {
	z += 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// index returns the index of a server in the ring, or -1.
func (r *Ring) index(id dfs.NodeID) int {
	i, ok := slices.BinarySearchFunc(r.servers, id, func(s dfs.Server, id dfs.NodeID) int { return cmp.Compare(s.ID, id) })
	if !ok {
		return -1
	}
	return i
}
