package placement

import (
	"fmt"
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
	var counts [dfs.ClassesMax]uint32
	for i := range servers {
		if upOrDown(servers[i].State) {
			counts[servers[i].Class]++
		}
	}
	n := slices.Max(counts[:])
	return n > fewServers && buckets < n*groupsEach && 2*buckets <= groupsMax
}

// SameServers reports whether two rows have the same servers, at any positions.
func SameServers(a, b []dfs.NodeID) bool {
	within := func(a, b []dfs.NodeID) bool {
		return !slices.ContainsFunc(a, func(id dfs.NodeID) bool { return !slices.Contains(b, id) })
	}
	return len(a) == len(b) && within(a, b) && within(b, a)
}

// HomesBytesMax is the part of a message that the homes of all groups may take. The whole map must fit in one.
const HomesBytesMax = 5 << 20

// HomesBytes returns the bytes that the homes of some layouts take in a message, at most.
func HomesBytes(layouts map[dfs.Layout]bool, buckets uint32) (n int) {
	for l := range layouts {
		n += int(buckets) * (12 + 8*l.Width())
	}
	return n
}

// RoomFor returns why the map has no room for the groups of one more layout; nil if it has.
func RoomFor(l dfs.Layout, used map[dfs.Layout]bool, buckets uint32) error {
	if used[l] || HomesBytes(used, buckets)+HomesBytes(map[dfs.Layout]bool{l: true}, buckets) <= HomesBytesMax {
		return nil
	}
	return fmt.Errorf("the cluster map has no room for %d more placement groups of %v: take a policy that 'dfs status' lists", buckets, l)
}
