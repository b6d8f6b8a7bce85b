package meta

import (
	"dfs"
	"dfs/meta/row"
)

// PutJob starts a job (Revision 1), or changes one that is at the revision before. Otherwise it fails with EAGAIN.
type PutJob struct{ Job Job }

func (o *PutJob) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	j := &o.Job
	if j.ID == 0 || j.Revision == 0 || j.State < JobRuns || j.State > JobCancelled || len(j.Path) > dfs.PathMax || len(j.Error) > row.ErrorMax || len(j.Places) > PlacesMax {
		return Reply{}, dfs.EINVAL
	}
	all, err := tx.v.Jobs()
	if err != nil {
		return Reply{}, err
	}
	now, live := uint64(0), 0
	var ended []uint64
	for i := range all {
		switch x := &all[i]; {
		case x.ID == j.ID && x.State.Ended():
			return Reply{}, dfs.EINVAL
		case x.ID == j.ID:
			now = x.Revision
		case x.State.Ended():
			ended = append(ended, x.ID)
		default:
			live++
		}
	}
	switch {
	case j.Revision != now+1:
		return Reply{}, dfs.EAGAIN
	case now == 0 && live >= JobsMax:
		return Reply{}, dfs.EBUSY
	}
	for len(ended) > row.JobsKept {
		if err := tx.t.Delete(row.Key1(row.KindJob, ended[0])); err != nil {
			return Reply{}, err
		}
		ended = ended[1:]
	}
	return Reply{}, tx.t.Set(row.Key1(row.KindJob, j.ID), j.Encode(nil))
}

// Jobs lists the jobs that have not ended, and the last ones that have, in the order of their start.
func (v View) Jobs() (list []Job, err error) {
	err = v.Rows.Scan(row.Key0(row.KindJob), row.Key0(row.KindJob+1), func(k, b []byte) (bool, error) {
		j, err := row.DecodeJob(row.Number(k, 0), b)
		if err == nil {
			list = append(list, *j)
		}
		return true, err
	})
	return list, err
}
