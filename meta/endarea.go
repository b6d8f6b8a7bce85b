package meta

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/meta/row"
)

// EndArea takes the border of a folder away: its inodes, and the areas in it, go to the area above. Meanwhile the row of
// the area is both gone and open. Done says that none is left. It fails with EBUSY if something needs the border, and with
// EAGAIN while another area is open, unless that is ending beside it.
type EndArea struct {
	Ino    dfs.Ino
	Inodes []dfs.Ino
	Done   bool
}

func (o *EndArea) apply(tx *tx) (Reply, error) {
	a, err := tx.v.AreaRow(o.Ino)
	if err = cmp.Or(err, tx.needOwn()); err != nil || a == nil || a.Gone && !a.Open {
		return Reply{}, err
	}
	if !a.Gone {
		if needed, err := tx.v.NeedsBorder(o.Ino); err != nil || needed {
			return Reply{}, orVerdict(err, dfs.EBUSY)
		}
		if busy, err := tx.memo.opened.any(tx.v); err != nil || busy != nil && (!busy.Gone || busy.Above != a.Above) {
			return Reply{}, orVerdict(err, dfs.EAGAIN)
		}
		tx.memo.opened.list = append(tx.memo.opened.list, o.Ino)
	}
	for _, ino := range append([]dfs.Ino{o.Ino}, o.Inodes...) {
		err = cmp.Or(err, tx.leave(ino, o.Ino, a.Above))
	}
	if o.Done && tx.memo.LastSnapshot != 0 { // a later area of this folder has other files, so it cannot be trimmed from these snapshots
		err = cmp.Or(err, tx.t.Set(row.AreaKey(row.TableReady, uint64(o.Ino)), row.EncodeNumber(nil, tx.memo.LastSnapshot)))
	}
	k := row.Key1(row.KindArea, uint64(o.Ino))
	if err = cmp.Or(err, tx.dropAreaRows(o.Ino)); o.Done && a.Above == 0 {
		return Reply{}, cmp.Or(err, tx.t.Delete(k))
	}
	return Reply{}, cmp.Or(err, tx.t.Set(k, (&row.Area{Above: a.Above, Gone: true, Open: !o.Done}).Encode(nil)))
}

// leave gives an inode or an inner area of one area to another.
func (tx *tx) leave(ino, from, to dfs.Ino) error {
	in, err := tx.inode(ino)
	if in != nil && in.Area == from {
		enterArea(in, to)
	}
	inner, innerErr := tx.v.AreaRow(ino)
	if err = cmp.Or(err, innerErr); err != nil || inner == nil || inner.Above != from {
		return err
	}
	inner.Above = to
	delete(tx.memo.areas, ino)
	return tx.t.Set(row.Key1(row.KindArea, uint64(ino)), inner.Encode(nil))
}

// NeedsBorder reports whether an area has a quota, a history of its own, a limited session or a running clone. Without
// those, the same snapshots have it and the area above. The leader knows of certificates.
func (v View) NeedsBorder(folder dfs.Ino) (bool, error) {
	n := uint64(folder)
	for _, k := range [...][]byte{QuotaID{Kind: FolderQuota, Number: n}.Key(), row.Key1(row.KindHistoryLimit, n), row.AreaKey(row.TableSchedule, n)} {
		if b, err := v.Rows.Get(k); err != nil || b != nil {
			return true, err
		}
	}
	own, ownErr := v.AreaSnapshots(folder)
	jobs, jobsErr := v.TreeJobs()
	needed := len(own) > 0 || slices.ContainsFunc(jobs, func(j *TreeJob) bool { return !j.State.Ended() && (j.Area == folder || j.From == folder) })
	err := v.tallies(func(_ dfs.SessionID, t *row.Tally) { needed = needed || t.Area.Real() == folder })
	return needed, cmp.Or(ownErr, jobsErr, err)
}

// Ending reports whether a folder is losing its border.
func (v View) Ending(folder dfs.Ino) (bool, error) {
	a, err := v.AreaRow(folder)
	return a != nil && a.Gone && a.Open, err
}
