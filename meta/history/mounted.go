package history

import (
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/rpc"
)

// mounted has the numbers of the snapshots that mounts show as their root. No schedule removes them.
type mounted map[uint64]bool

// mounted returns nil until this leader has heard of all mounts.
func (k *Keeper) mounted() (m mounted, err error) {
	if !k.term.Leases.MetAll() {
		return nil, nil
	}
	m, tops := mounted{}, slices.DeleteFunc(k.term.Leases.Tops(), func(top dfs.Ino) bool { return !top.InSnapshot() })
	return m, k.node.LocalRead(func(v meta.View) error {
		for _, top := range tops {
			if attr, err := v.GetAttr(top); err == nil {
				m[attr.Change] = true
			} else if !rpc.IsVerdict(err) {
				return err
			}
		}
		return nil
	})
}

// hold marks the mounted snapshots of a list as held. It marks half of the most snapshots at most, so that mounts cannot stop
// the schedule.
func (m mounted) hold(list []meta.Snapshot, most int) []meta.Snapshot {
	list = slices.Clone(list)
	for i, n := 0, 0; i < len(list) && n < most/2; i++ {
		if m[list[i].Number] {
			list[i].Held = true
			n++
		}
	}
	return list
}
