package placement

import (
	"fmt"
	"slices"
	"strings"

	"dfs"
)

// Tolerance says what can fail at the same time without any loss of data, if all fragments are where the
// ring wants them.
type Tolerance struct {
	Servers int // any so many servers
	Hosts   int // any so many hosts, with all their servers
	Zones   int // any so many zones, with all their servers
}

func (t Tolerance) String() string {
	var parts []string
	for _, p := range []struct {
		n    int
		noun string
	}{{t.Servers, "server"}, {t.Hosts, "host"}, {t.Zones, "zone"}} {
		switch {
		case p.n == 1:
			parts = append(parts, "1 "+p.noun)
		case p.n > 1:
			parts = append(parts, fmt.Sprintf("%d %ss", p.n, p.noun))
		}
	}
	switch len(parts) {
	case 0:
		return "survives no loss"
	case 1:
		return "survives the loss of " + parts[0]
	}
	return "survives the loss of " + strings.Join(parts[:len(parts)-1], ", ") + " or " + parts[len(parts)-1]
}

// Survives returns what a layout tolerates on these servers. It ignores servers that drain or are gone.
func Survives(servers []dfs.Server, l dfs.Layout) Tolerance {
	r := NewRing(OfClass(servers, l.Class()))
	if r.takers < l.Width() {
		return Tolerance{}
	}
	// The least spread row decides. Each list has the most fragments that the walk puts in one domain,
	// then in the next one, and so on.
	perServer, perHost, perZone := make([]int, l.Width()), []int{}, []int{}
	for i := range perServer {
		perServer[i] = 1
	}
	for _, home := range r.Assign(l, sampleBuckets) {
		hosts, zones := map[int]int{}, map[int]int{}
		for _, id := range home {
			d := r.domains[r.index(id)]
			hosts[d.host]++
			zones[d.zone]++
		}
		perHost, perZone = worst(perHost, hosts), worst(perZone, zones)
	}
	return Tolerance{
		Servers: losable(perServer, l.Parity()),
		Hosts:   losable(perHost, l.Parity()),
		Zones:   losable(perZone, l.Parity()),
	}
}

// sampleBuckets is how many rows Survives looks at. The counts depend much more on the sizes of the
// domains than on the group.
const sampleBuckets = 64

// worst keeps the largest numbers of fragments in one domain, by rank.
func worst(so []int, counts map[int]int) []int {
	row := make([]int, 0, len(counts))
	for _, n := range counts {
		row = append(row, n)
	}
	slices.SortFunc(row, func(a, b int) int { return b - a })
	for i, n := range row {
		if i < len(so) {
			so[i] = max(so[i], n)
		} else {
			so = append(so, n)
		}
	}
	return so
}

// losable returns how many domains, the fullest first, have at most parity fragments together.
func losable(counts []int, parity int) int {
	lost := 0
	for i, n := range counts {
		if lost += n; lost > parity {
			return i
		}
	}
	return len(counts)
}

// Holds returns why these servers cannot hold the layout, and what would help, or nil if they can. It
// ignores servers that drain or are gone.
func Holds(servers []dfs.Server, l dfs.Layout) error { return HoldsIn(nil, servers, l) }

// HoldsIn is Holds with the names of the classes.
func HoldsIn(names dfs.Classes, servers []dfs.Server, l dfs.Layout) error {
	if !l.Valid() {
		return fmt.Errorf("layout %#04x is unknown to this version", uint16(l))
	}
	n := 0
	for _, s := range servers {
		if upOrDown(s.State) && s.Class == l.Class() {
			n++
		}
	}
	if n >= l.Width() {
		return nil
	}
	owner := "the cluster"
	if len(names) > 1 || l.Class() != 0 {
		owner = "class " + names.Name(l.Class())
	}
	have := fmt.Sprintf("%s has %d", owner, n)
	if n == 0 {
		have = owner + " has none"
	}
	help := fmt.Sprintf("add %d more", l.Width()-n)
	if n > 0 {
		best, _ := dfs.Copies(min(n, dfs.CopiesMax))
		best = best.On(l.Class())
		help += fmt.Sprintf(", or take %s, which %s", names.Policy(best), Survives(servers, best))
	}
	return fmt.Errorf("%s needs %d chunk servers, %s: %s", names.Policy(l), l.Width(), have, help)
}

// Misplaced counts the groups of a layout that do not live on the servers that the ring wants. It ignores
// the positions.
func Misplaced(m *dfs.ClusterMap, l dfs.Layout) int { return new(Memo).Misplaced(m, l) }

// Misplaced is the function Misplaced.
func (memo *Memo) Misplaced(m *dfs.ClusterMap, l dfs.Layout) int {
	n := 0
	for b, want := range memo.Assign(m.Servers, l, m.Buckets) {
		if home, ok := m.Home[dfs.MakePG(l, uint16(b))]; ok && !SameServers(home, want) {
			n++
		}
	}
	return n
}
