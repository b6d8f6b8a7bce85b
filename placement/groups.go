package placement

import (
	"slices"

	"dfs"
)

// How many groups a cluster needs.
const (
	// groupsEach gives a server 90 fragments of three copies. From 90 on, a tenth more than its share, rounded up, fills
	// a server no sooner than the cluster is 90 % full.
	groupsEach = 30
	// fewServers share 256 groups so that each has some with nearly every other. A split would move data for little gain.
	fewServers = 16
	groupsMax  = 1 << 16 // see dfs.PG
)

// TooFewGroups reports whether the groups of each layout should be doubled for these servers.
func TooFewGroups(servers []dfs.Server, buckets uint32) bool {
	n := uint32(0)
	for i := range servers {
		if upOrDown(servers[i].State) {
			n++
		}
	}
	return n > fewServers && buckets < n*groupsEach && 2*buckets <= groupsMax
}

// SameServers reports whether two rows have the same servers, at any positions.
func SameServers(a, b []dfs.NodeID) bool {
	within := func(a, b []dfs.NodeID) bool {
		return !slices.ContainsFunc(a, func(id dfs.NodeID) bool { return !slices.Contains(b, id) })
	}
	return len(a) == len(b) && within(a, b) && within(b, a)
}
