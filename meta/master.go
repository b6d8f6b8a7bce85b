package meta

import (
	"dfs"
	"dfs/meta/row"
)

func (o *PutMaster) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if o.ID == 0 || o.Name == "" || len(o.Name) > row.HostMax || len(o.Addr) > row.HostMax {
		return Reply{}, dfs.EINVAL
	}
	list, err := tx.v.Masters()
	if err != nil {
		return Reply{}, err
	}
	for _, m := range list {
		if m.Name == o.Name && m.ID != o.ID {
			return Reply{}, dfs.EEXIST
		}
	}
	return Reply{}, tx.t.Set(row.Key1(row.KindMaster, uint64(o.ID)), row.EncodeMaster(nil, Master{Name: o.Name, Addr: o.Addr}))
}

func (o *RemoveMaster) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	k := row.Key1(row.KindMaster, uint64(o.ID))
	b, err := tx.t.Get(k)
	if err != nil {
		return Reply{}, err
	}
	if b == nil {
		return Reply{}, dfs.ENOENT
	}
	return Reply{}, tx.t.Delete(k)
}
