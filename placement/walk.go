package placement

import (
	"cmp"
	"iter"
	"slices"

	"dfs"
)

// walk is the order in which a group meets the servers that take data, clockwise from its point. It goes only as far
// as it is asked to: most rows are full after a few steps, however many servers there are.
type walk struct {
	ring  *Ring
	from  int    // the first point
	steps int    // points that were passed
	order []int  // the servers so far
	seen  []bool // by server; nil while order is short enough to search
}

// walkShort is the number of servers up to which a walk searches its order.
const walkShort = 16

func (r *Ring) walk(pg dfs.PG) *walk {
	from, _ := slices.BinarySearchFunc(r.points, mix(uint64(pg)<<32), func(p point, h uint64) int { return cmp.Compare(p.hash, h) })
	return &walk{ring: r, from: from}
}

// servers yields the servers from the beginning of the walk.
func (w *walk) servers() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := 0; (i < len(w.order) || w.step()) && yield(w.order[i]); i++ {
		}
	}
}

// step goes on to the next server. It returns false if the walk has met all.
func (w *walk) step() bool {
	points := w.ring.points
	if w.seen == nil && len(w.order) >= walkShort {
		w.seen = make([]bool, len(w.ring.servers))
		for _, s := range w.order {
			w.seen[s] = true
		}
	}
	for w.steps < len(points) && len(w.order) < w.ring.takers {
		s := int(points[(w.from+w.steps)%len(points)].server)
		w.steps++
		if w.seen == nil && slices.Contains(w.order, s) || w.seen != nil && w.seen[s] {
			continue
		}
		if w.seen != nil {
			w.seen[s] = true
		}
		w.order = append(w.order, s)
		return true
	}
	return false
}

// census counts the servers that take data, by domain.
type census struct {
	zones   int   // with such a server
	hostsIn []int // by zone: hosts with such a server
	onHost  []int // by host: such servers
}

func (r *Ring) takeCensus() census {
	c := census{hostsIn: make([]int, len(r.servers)), onHost: make([]int, len(r.servers))}
	for s, d := range r.domains {
		if !r.takes[s] {
			continue
		}
		if c.onHost[d.host]++; c.onHost[d.host] > 1 {
			continue
		}
		if c.hostsIn[d.zone]++; c.hostsIn[d.zone] == 1 {
			c.zones++
		}
	}
	return c
}

// farthest returns the least nearness to a row among the servers that take data and are not in it. A walk can stop at
// the first server with room that has it. ok is false if there is no such server.
func (r *Ring) farthest(row []int) (least nearness, ok bool) {
	offer := func(n nearness) {
		if !ok || n.less(least) {
			least, ok = n, true
		}
	}
	zones := 0
	for i, s := range row {
		d := r.domains[s]
		near := r.near(row, s)
		if r.takersOn(row, d.host) < r.census.onHost[d.host] {
			offer(near)
		}
		if r.census.hostsIn[d.zone] == 0 || r.near(row[:i], s).zone > 0 {
			continue // each zone with such servers counts once
		}
		if zones++; r.hostsUsed(row, d.zone) < r.census.hostsIn[d.zone] {
			offer(nearness{zone: near.zone})
		}
	}
	if zones < r.census.zones {
		offer(nearness{})
	}
	return least, ok
}

// takersOn counts the different servers of a row that are on a host and take data.
func (r *Ring) takersOn(row []int, host int) (n int) {
	for i, s := range row {
		if r.takes[s] && r.domains[s].host == host && !slices.Contains(row[:i], s) {
			n++
		}
	}
	return n
}

// hostsUsed counts the hosts of a row that are in a zone and have a server that takes data.
func (r *Ring) hostsUsed(row []int, zone int) (n int) {
	for i, s := range row {
		if d := r.domains[s]; d.zone == zone && r.census.onHost[d.host] > 0 && r.near(row[:i], s).host == 0 {
			n++
		}
	}
	return n
}
