package placement

import (
	"iter"
	"math/bits"
	"slices"

	"dfs"
)

// Assign returns where all groups of a layout should live. Row b has the servers of bucket b by position,
// and zeros if there are not enough servers.
func Assign(servers []dfs.Server, l dfs.Layout, buckets uint32) [][]dfs.NodeID {
	return NewRing(OfClass(servers, l.Class())).Assign(l, buckets)
}

// Assign returns where all groups of a layout should live.
func (r *Ring) Assign(l dfs.Layout, buckets uint32) [][]dfs.NodeID {
	a := newAssignment(r, l, buckets)
	rows := make([]row, buckets)
	for b := range buckets {
		rows[b] = a.row(dfs.MakePG(l, uint16(b)), make([]int, 0, l.Width()))
	}
	a.level(rows)
	out := make([][]dfs.NodeID, buckets)
	for b := range rows {
		out[b] = make([]dfs.NodeID, l.Width())
		for i, s := range rows[b].servers {
			out[b][i] = r.servers[s].ID
		}
	}
	return out
}

// assignment counts the fragments of each server while it makes rows.
type assignment struct {
	ring  *Ring
	width int
	load  []int // fragments of each server
	limit []int // fragments that a server should not exceed
}

func newAssignment(r *Ring, l dfs.Layout, buckets uint32) *assignment {
	a := &assignment{ring: r, width: min(l.Width(), r.takers), load: make([]int, len(r.servers))}
	for _, share := range shares(r, a.width) {
		// The limit is a tenth more than the share, rounded up.
		n := (share*11*uint64(buckets) + 10*shareUnit - 1) / (10 * shareUnit)
		a.limit = append(a.limit, int(min(n, uint64(buckets))))
	}
	return a
}

// row has the servers of one group, and the order in which the group meets the servers.
type row struct {
	servers []int // by position
	walk    *walk
}

// row fills the row of a group up to its width. It begins with the servers in have.
func (a *assignment) row(pg dfs.PG, have []int) row {
	w := row{servers: have, walk: a.ring.walk(pg)}
	for len(w.servers) < a.width {
		s := a.pick(w)
		w.servers = append(w.servers, s)
		a.load[s]++
	}
	return w
}

// pick chooses the next server of a row. It prefers the most distant failure domain, and then the first
// server on the walk that is below its limit. If none is, it takes the one that is least above. It
// returns -1 if the row has all servers.
func (a *assignment) pick(w row) int {
	far, ok := a.ring.farthest(w.servers)
	if !ok {
		return -1
	}
	best := -1
	for s := range w.walk.servers() {
		switch {
		case slices.Contains(w.servers, s) || a.ring.near(w.servers, s) != far:
		case a.load[s] < a.limit[s]:
			return s
		case best < 0 || a.excess(s, best) < 0:
			best = s
		}
	}
	return best
}

// excess compares how far two servers are above their limits. Servers below their limits are equal.
func (a *assignment) excess(s, t int) int {
	fullS, fullT := a.load[s] >= a.limit[s], a.load[t] >= a.limit[t]
	if !fullS || !fullT {
		switch {
		case fullS:
			return 1
		case fullT:
			return -1
		}
		return 0
	}
	// This compares load[s]/limit[s] with load[t]/limit[t] without fractions.
	x, y := a.load[s]*max(a.limit[t], 1), a.load[t]*max(a.limit[s], 1)
	switch {
	case x < y:
		return -1
	case x > y:
		return 1
	}
	return 0
}

// level moves fragments away from servers above their limits. It keeps the rows as spread over domains as
// they are. The walk alone is not enough: the last groups find few servers with room.
func (a *assignment) level(rows []row) {
	for s := range a.load {
		// Each round moves one fragment along a chain, or shortens the chain.
		for range len(a.load) * len(rows) {
			if a.load[s] <= a.limit[s] || !a.relieve(rows, s) {
				break
			}
		}
	}
}

// hop is a fragment that can move from one server to the next in a chain.
type hop struct {
	from, bucket, position int
}

// relieve finds the shortest chain of servers from s to one with room, in which each server can pass a
// fragment to the next. It moves the fragments, the last one first. A move can make an earlier one of the
// chain impossible. It then stops: the server before has room now. It returns false if there is no chain.
func (a *assignment) relieve(rows []row, s int) bool {
	hops := make([]hop, len(a.load))
	seen := make([]bool, len(a.load))
	seen[s] = true
	for queue := []int{s}; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		for b := range rows {
			for i, t := range rows[b].servers {
				if t != from {
					continue
				}
				for t := range a.replacements(rows[b], i) {
					if seen[t] {
						continue
					}
					seen[t], hops[t] = true, hop{from, b, i}
					if a.load[t] < a.limit[t] {
						a.moveAlong(rows, hops, s, t)
						return true
					}
					queue = append(queue, t)
				}
			}
		}
	}
	return false
}

func (a *assignment) moveAlong(rows []row, hops []hop, s, t int) {
	for t != s {
		h := hops[t]
		if !a.replaces(rows[h.bucket], h.position)(t) {
			return
		}
		rows[h.bucket].servers[h.position] = t
		a.load[h.from]--
		a.load[t]++
		t = h.from
	}
}

// replacements yields the servers that could take position i of a row, in the order of the walk.
func (a *assignment) replacements(w row, i int) iter.Seq[int] {
	return func(yield func(int) bool) {
		can := a.replaces(w, i)
		for t := range w.walk.servers() {
			if can(t) && !yield(t) {
				return
			}
		}
	}
}

// replaces returns whether a server could take position i of a row without making it less spread.
func (a *assignment) replaces(w row, i int) func(int) bool {
	others := slices.Concat(w.servers[:i], w.servers[i+1:])
	now := a.ring.near(others, w.servers[i])
	return func(t int) bool { return !slices.Contains(w.servers, t) && !now.less(a.ring.near(others, t)) }
}

// nearness counts the servers of a row in the same zone and on the same host as a server.
type nearness struct{ zone, host int }

func (n nearness) less(m nearness) bool {
	return n.zone < m.zone || n.zone == m.zone && n.host < m.host
}

func (r *Ring) near(row []int, s int) (n nearness) {
	d := r.domains[s]
	for _, o := range row {
		if r.domains[o].zone == d.zone {
			n.zone++
		}
		if r.domains[o].host == d.host {
			n.host++
		}
	}
	return n
}

// shareUnit is one fragment per group in a share. Shares are fixed-point numbers, because floats differ
// between machines.
const shareUnit = 1 << 20

// shares returns how many fragments of each group a server has on average. It follows the weights as far
// as the domains allow: two zones share three copies 2 to 1 whatever their weights, and no server has two
// fragments of a group.
func shares(r *Ring, width int) []uint64 {
	out := make([]uint64, len(r.servers))
	var all []int
	for s := range r.servers {
		if r.takes[s] {
			all = append(all, s)
		}
	}
	zones := group(all, func(s int) int { return r.domains[s].zone })
	zoneShare := split(uint64(width)*shareUnit, r.parts(zones))
	for z, members := range zones {
		hosts := group(members, func(s int) int { return r.domains[s].host })
		hostShare := split(zoneShare[z], r.parts(hosts))
		for h, servers := range hosts {
			single := group(servers, func(s int) int { return s })
			for i, share := range split(hostShare[h], r.parts(single)) {
				out[servers[i]] = share
			}
		}
	}
	return out
}

// group splits servers by key. The groups are in the order of their first servers.
func group(servers []int, key func(int) int) [][]int {
	var out [][]int
	at := map[int]int{}
	for _, s := range servers {
		i, ok := at[key(s)]
		if !ok {
			i = len(out)
			at[key(s)] = i
			out = append(out, nil)
		}
		out[i] = append(out[i], s)
	}
	return out
}

// part is one of several domains that share fragments.
type part struct {
	weight uint64
	size   uint64 // servers in it, and so the most fragments of one group that it can have
}

func (r *Ring) parts(groups [][]int) []part {
	out := make([]part, len(groups))
	for i, g := range groups {
		for _, s := range g {
			out[i].weight += uint64(r.servers[s].Weight)
			out[i].size++
		}
	}
	return out
}

// split divides total between the parts by weight. Each part gets at least and at most what the walk
// gives it when it takes the least used domain first.
func split(total uint64, parts []part) []uint64 {
	low, high := bounds(total, parts)
	at := func(rate uint64) (sum uint64, out []uint64) {
		out = make([]uint64, len(parts))
		for i, p := range parts {
			hi, lo := bits.Mul64(rate, p.weight)
			v := hi<<32 | lo>>32 // rate has 32 bits behind the point
			if hi>>32 != 0 {
				v = high[i]
			}
			out[i] = min(max(v, low[i]), high[i])
			sum += out[i]
		}
		return sum, out
	}
	// The sum grows with the rate, so a binary search finds the lowest rate that reaches the total.
	var lo, hi uint64 = 0, 1<<63 - 1
	for lo < hi {
		mid := lo + (hi-lo)/2
		if sum, _ := at(mid); sum < total {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	_, out := at(lo)
	return out
}

// bounds returns the least and the most of each part. Fragments are dealt in rounds, one to each part
// that has a server left.
func bounds(total uint64, parts []part) (low, high []uint64) {
	low, high = make([]uint64, len(parts)), make([]uint64, len(parts))
	whole := total / shareUnit
	if total%shareUnit != 0 {
		whole++ // some groups give one more, and the most counts it
	}
	dealt := total / shareUnit
	level := func(n uint64) (rounds, rest uint64) {
		for {
			var room uint64
			for _, p := range parts {
				if p.size > rounds {
					room++
				}
			}
			if room == 0 || n < room {
				return rounds, n
			}
			n -= room
			rounds++
		}
	}
	lowRounds, _ := level(dealt)
	highRounds, rest := level(whole)
	if rest > 0 {
		highRounds++
	}
	for i, p := range parts {
		low[i] = min(p.size, lowRounds) * shareUnit
		high[i] = min(p.size, highRounds) * shareUnit
	}
	return low, high
}
