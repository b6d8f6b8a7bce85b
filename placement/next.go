package placement

import (
	"maps"
	"slices"

	"dfs"
)

// Next returns the changes of homes that the leader should commit now, for the layouts in use. changed
// lists the groups whose home changes, in order, and home has their new rows. If changed is empty, there
// is nothing to do. The rules:
//
//   - A group without a home gets one among the servers that are up.
//   - A server keeps its position while it is up, down or draining. When it comes back, the records of
//     the chunks are still right about its data.
//   - A position without a server, or with one that is gone for ever, goes to a server that is up. The
//     ring chooses it beside the rest of the row.
//   - A server that is down leaves a group if leaves says that it was away for too long, and another
//     server can take its position. leaves may be nil: no server leaves then.
//   - A group without data moves to where the ring wants it among the servers that are up. empty says
//     which groups have no data. It may be nil: no group is known to be empty then.
//
// It does not use Acting. The returned rows are new.
func Next(m *dfs.ClusterMap, layouts []dfs.Layout, empty func(dfs.PG) bool, leaves func(dfs.PG, dfs.NodeID) bool) (changed []dfs.PG, home map[dfs.PG][]dfs.NodeID) {
	return new(Memo).Next(m, layouts, empty, leaves)
}

// Next is the function Next.
func (memo *Memo) Next(m *dfs.ClusterMap, layouts []dfs.Layout, empty func(dfs.PG) bool, leaves func(dfs.PG, dfs.NodeID) bool) (changed []dfs.PG, home map[dfs.PG][]dfs.NodeID) {
	home = map[dfs.PG][]dfs.NodeID{}
	layouts = slices.Clone(layouts)
	slices.Sort(layouts)
	for _, l := range slices.Compact(layouts) {
		maps.Copy(home, memo.nextOf(m, l, empty, leaves))
	}
	return slices.Sorted(maps.Keys(home)), home
}

func (memo *Memo) nextOf(m *dfs.ClusterMap, l dfs.Layout, empty func(dfs.PG) bool, leaves func(dfs.PG, dfs.NodeID) bool) map[dfs.PG][]dfs.NodeID {
	// Most calls change nothing. They need neither a ring nor its rows.
	var targets [][]dfs.NodeID
	target := func(b int) []dfs.NodeID {
		if targets == nil {
			_, targets = memo.place(m.Servers, isUp, l, m.Buckets)
		}
		return targets[b]
	}
	states := make(map[dfs.NodeID]dfs.ServerState, len(m.Servers))
	for i := range m.Servers {
		states[m.Servers[i].ID] = m.Servers[i].State
	}
	rows := make([][]dfs.NodeID, m.Buckets)
	var holes []dfs.PG
	for b := range rows {
		pg := dfs.MakePG(l, uint16(b))
		switch old := m.Home[pg]; {
		case len(old) != l.Width():
			rows[b] = target(b)
		case empty != nil && empty(pg):
			rows[b] = reorder(old, target(b))
		default:
			rows[b] = keep(states, pg, old, leaves)
		}
		if slices.Contains(rows[b], 0) {
			holes = append(holes, pg)
		}
	}
	if len(holes) > 0 {
		fill := newAssignment(memo.ring(m.Servers, l.Class(), isUp), l, m.Buckets)
		for _, id := range slices.Concat(rows...) {
			if s := fill.ring.index(id); s >= 0 {
				fill.load[s]++
			}
		}
		for _, pg := range holes {
			fill.holes(pg, rows[pg.Bucket()])
			stay(m, pg, rows[pg.Bucket()])
		}
	}
	out := map[dfs.PG][]dfs.NodeID{}
	for b, row := range rows {
		if pg := dfs.MakePG(l, uint16(b)); !slices.Equal(row, m.Home[pg]) {
			out[pg] = row
		}
	}
	return out
}

func isUp(s dfs.ServerState) bool { return s == dfs.ServerUp }

// keep returns a row without the servers that are gone for ever or were away for too long.
func keep(states map[dfs.NodeID]dfs.ServerState, pg dfs.PG, home []dfs.NodeID, leaves func(dfs.PG, dfs.NodeID) bool) []dfs.NodeID {
	row := slices.Clone(home)
	for i, id := range row {
		s, known := states[id]
		if !known || s == dfs.ServerGone || s == dfs.ServerDown && leaves != nil && leaves(pg, id) {
			row[i] = 0
		}
	}
	return row
}

// stay returns positions that no other server can take to the servers that should have left them.
func stay(m *dfs.ClusterMap, pg dfs.PG, row []dfs.NodeID) {
	old := m.Home[pg]
	for i := range row {
		if row[i] != 0 || i >= len(old) {
			continue
		}
		if s := m.Server(old[i]); s != nil && s.State == dfs.ServerDown && !slices.Contains(row, old[i]) {
			row[i] = old[i]
		}
	}
}

// reorder returns the target in an order in which servers that stay keep their positions.
func reorder(old, target []dfs.NodeID) []dfs.NodeID {
	row := make([]dfs.NodeID, len(target))
	var rest []dfs.NodeID
	for _, id := range target {
		if i := slices.Index(old, id); id != 0 && i >= 0 {
			row[i] = id
		} else if id != 0 {
			rest = append(rest, id)
		}
	}
	for i := range row {
		if row[i] == 0 && len(rest) > 0 {
			row[i], rest = rest[0], rest[1:]
		}
	}
	return row
}

// holes fills the zero positions of a row with servers that take data and are not in the row.
func (a *assignment) holes(pg dfs.PG, home []dfs.NodeID) {
	w := row{walk: a.ring.walk(pg)}
	for _, id := range home {
		if s := a.ring.index(id); s >= 0 {
			w.servers = append(w.servers, s)
		}
	}
	for i := range home {
		if home[i] != 0 {
			continue
		}
		s := a.pick(w)
		if s < 0 {
			return
		}
		home[i] = a.ring.servers[s].ID
		w.servers = append(w.servers, s)
		a.load[s]++
	}
}
