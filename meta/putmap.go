package meta

import (
	"slices"

	"dfs"
	"dfs/meta/row"
)

func (o *PutMap) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	cl, err := tx.v.ClusterRow()
	if err != nil {
		return Reply{}, err
	}
	if cl.Epoch != o.Epoch {
		return Reply{Epoch: cl.Epoch}, dfs.EAGAIN
	}
	m, err := o.concerned(tx.v, cl.Buckets)
	if err != nil {
		return Reply{}, err
	}
	if !o.valid(m) {
		return Reply{Epoch: cl.Epoch}, dfs.EINVAL
	}
	for i := range o.Acting {
		h := &o.Acting[i]
		if h.Seen == 0 {
			continue
		}
		n, err := tx.v.GroupChunks(h.PG)
		if err != nil {
			return Reply{}, err
		}
		if h.Seen != n+1 {
			return Reply{Epoch: cl.Epoch}, dfs.EAGAIN
		}
	}
	cl.Epoch++
	if err := o.putServers(tx, m.Servers); err != nil {
		return Reply{}, err
	}
	for i := range o.Acting {
		if err := o.putHome(tx, &o.Acting[i], cl.Epoch); err != nil {
			return Reply{}, err
		}
	}
	return Reply{Epoch: cl.Epoch}, tx.t.Set(row.Key0(row.KindCluster), cl.Encode(nil))
}

// concerned reads as much of the map as valid needs. The homes are many, and matter only when a server leaves the map.
func (o *PutMap) concerned(v View, buckets uint32) (*dfs.ClusterMap, error) {
	servers, err := v.servers()
	if err != nil {
		return nil, err
	}
	stays := make(map[dfs.NodeID]bool, len(o.Servers))
	for i := range o.Servers {
		stays[o.Servers[i].ID] = true
	}
	if len(stays) > 0 && slices.ContainsFunc(servers, func(s dfs.Server) bool { return !stays[s.ID] }) {
		return v.Map()
	}
	return &dfs.ClusterMap{Buckets: buckets, Servers: servers}, nil
}

// valid reports whether the command can change the map.
func (o *PutMap) valid(m *dfs.ClusterMap) bool {
	servers := o.Servers
	if len(servers) == 0 {
		servers = m.Servers
	}
	ids := make(map[dfs.NodeID]bool, len(servers))
	names := make(map[string]bool, len(servers))
	for i := range servers {
		s := &servers[i]
		if s.ID == 0 || s.Name == "" || s.State < dfs.ServerUp || s.State > dfs.ServerGone || s.Class >= dfs.ClassesMax || ids[s.ID] || names[s.Name] ||
			max(len(s.Name), len(s.Addr), len(s.Host), len(s.Zone)) > row.HostMax {
			return false
		}
		ids[s.ID], names[s.Name] = true, true
	}
	homes := make(map[dfs.PG]bool, len(o.Acting))
	for i := range o.Acting {
		h := &o.Acting[i]
		if homes[h.PG] || !validHome(h, m.Buckets, ids) {
			return false
		}
		homes[h.PG] = true
	}
	// A server leaves the map only when no home has it.
	for pg, home := range m.Home {
		for _, id := range home {
			if id != 0 && !ids[id] && !homes[pg] {
				return false
			}
		}
	}
	return true
}

func validHome(h *Home, buckets uint32, servers map[dfs.NodeID]bool) bool {
	l := h.PG.Layout()
	if !l.Valid() || uint32(h.PG.Bucket()) >= buckets || len(h.Servers) != l.Width() {
		return false
	}
	for i, id := range h.Servers {
		if id == 0 {
			continue
		}
		if !servers[id] {
			return false
		}
		for _, other := range h.Servers[:i] {
			if other == id {
				return false // a lost server would lose two fragments
			}
		}
	}
	return true
}

// putServers writes the rows of servers that have changed.
func (o *PutMap) putServers(tx *tx, old []dfs.Server) error {
	if len(o.Servers) == 0 {
		return nil
	}
	was := make(map[dfs.NodeID]dfs.Server, len(old))
	for _, s := range old {
		was[s.ID] = s
	}
	for i := range o.Servers {
		s := &o.Servers[i]
		if was[s.ID] != *s {
			if err := tx.t.Set(row.Key1(row.KindServer, uint64(s.ID)), row.EncodeServer(nil, s)); err != nil {
				return err
			}
		}
		delete(was, s.ID)
	}
	for i := range old { // in order of id
		if _, gone := was[old[i].ID]; gone {
			if err := tx.t.Delete(row.Key1(row.KindServer, uint64(old[i].ID))); err != nil {
				return err
			}
		}
	}
	return nil
}

// putHome writes a home. A position with another server notes the epoch of that change, because older fragments are
// not on the new server.
func (o *PutMap) putHome(tx *tx, h *Home, epoch dfs.Epoch) error {
	old, err := tx.v.home(h.PG)
	if err != nil {
		return err
	}
	home := make([]row.Position, len(h.Servers))
	for i, id := range h.Servers {
		home[i] = row.Position{Server: id, Since: epoch}
		if i < len(old) && old[i].Server == id {
			home[i].Since = old[i].Since
		}
	}
	return tx.t.Set(row.Key1(row.KindHome, uint64(h.PG)), row.EncodeHome(nil, home))
}
