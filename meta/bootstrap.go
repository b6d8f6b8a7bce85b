package meta

import (
	"dfs"
	"dfs/meta/row"
)

func (o *Bootstrap) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	is, err := tx.v.Bootstrapped()
	switch {
	case err != nil:
		return Reply{}, err
	case is:
		return Reply{}, dfs.EEXIST
	case o.Cluster == 0, o.Buckets == 0, o.Buckets > row.BucketsMax:
		return Reply{}, dfs.EINVAL
	}
	in := &row.Inode{Attr: dfs.Attr{
		Ino: dfs.RootIno, Mode: dfs.TypeDir | 0o755, Nlink: 2, Layout: dfs.DefaultLayout,
		Atime: tx.c.Time, Mtime: tx.c.Time, Btime: tx.c.Time,
	}, Parent: dfs.RootIno}
	tx.keep(in)
	tx.change(in)
	tx.counts.Files++
	c := row.Counters{NextIno: uint64(dfs.FirstIno), NextChunk: 1, NextSession: 1}
	if err := tx.t.Set(row.Key0(row.KindCounters), c.Encode(nil)); err != nil {
		return Reply{}, err
	}
	cl := row.Cluster{ID: o.Cluster, Buckets: o.Buckets, Epoch: 1}
	if err := tx.t.Set(row.Key0(row.KindCluster), cl.Encode(nil)); err != nil {
		return Reply{}, err
	}
	if err := tx.useLayout(dfs.DefaultLayout); err != nil {
		return Reply{}, err
	}
	rep := tx.attr(in)
	rep.Epoch = cl.Epoch
	return rep, nil
}
