package copies

import (
	"slices"

	"dfs"
)

// Three servers have the copies, and an admin may retire just these within one backup-every.

// noteHolders notes the servers that have the newest copy. One that is being retired counts only while no other has it.
func (c *copies) noteHolders(holders []holding) {
	var all, staying []dfs.NodeID
	for _, h := range holders {
		if all = append(all, h.server.ID); h.server.State == dfs.ServerUp {
			staying = append(staying, h.server.ID)
		}
	}
	if len(staying) > 0 {
		all = staying
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders = all
}

// leaving reports whether a holder is being retired, or most are down.
//
// +checklocks:c.mu
func (c *copies) leaving(m *dfs.ClusterMap) bool {
	down := 0
	for _, id := range c.holders {
		switch x := m.Server(id); {
		case x == nil || x.State == dfs.ServerGone || x.State == dfs.ServerDrain:
			return true
		case x.State == dfs.ServerDown:
			down++
		}
	}
	return 2*down > len(c.holders) && len(copyServers(m)) > len(c.holders)-down
}

// IsLastHolder reports whether no other server of the cluster has the newest copy.
func (c *Copier) IsLastHolder(server dfs.NodeID) bool {
	m := c.g.Map()
	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()
	return slices.Contains(c.copies.holders, server) && !slices.ContainsFunc(c.copies.holders, func(id dfs.NodeID) bool {
		return id != server && m.Server(id) != nil && m.Server(id).State != dfs.ServerGone
	})
}
