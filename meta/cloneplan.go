package meta

import (
	"cmp"
	"fmt"
	"slices"

	"dfs"
)

// This file decides whether a user may clone a tree, and what the clone needs.

// checkSource refuses the top of a clone.
func (v View) checkSource(source dfs.Ino, cred *dfs.Cred) error {
	if source.IsHidden() && (!source.InSnapshot() || isLink(source)) {
		return dfs.EINVAL
	}
	rows, in, err := v.behind(source)
	if err != nil || in.Nlink == 0 {
		return orVerdict(err, dfs.ENOENT)
	}
	return rows.mayCopy(in, cred)
}

// mayCopy checks whether cp(1) could copy an inode for a user.
func (v View) mayCopy(in *inode, cred *dfs.Cred) error {
	switch t := in.Type(); {
	case in.IsDir() && in.Size > 0:
		return v.may(in, cred, mayRead|mayExec)
	case in.IsDir(), in.IsFile():
		return v.may(in, cred, mayRead)
	case !root(cred) && (t == dfs.TypeBlock || t == dfs.TypeChar && in.Rdev != 0):
		return dfs.EPERM
	}
	return nil
}

// sourceIn reads the top of a clone's source in a snapshot. It fails with ESTALE.
func (j *TreeJob) sourceIn(v View, snapshot uint64) (View, *inode, error) {
	s, err := v.Snapshot(snapshot)
	if err != nil {
		return v, nil, err
	}
	old, in, err := v.behind(j.Source.In(s.Slot()))
	if !j.Source.IsHidden() {
		old.today = nil // the snapshot stands for the present
	}
	return old, in, err
}

// settle notes what a clone takes from the folder that it will be in.
func (j *TreeJob) settle(dir *inode) {
	if j.Area, j.group = dir.Area, j.Cred.GID; dir.Mode&modeSetgid != 0 {
		j.group = dir.GID
	}
}

// owners returns the account and the mode that cp -a would give the copy of an inode.
func (j *TreeJob) owners(from *inode) (dfs.Account, uint32) {
	a := dfs.Account{Area: j.Area, UID: from.UID, GID: from.GID}
	if !root(&j.Cred) {
		if a.UID = j.Cred.UID; !inGroup(&j.Cred, a.GID) || from.Type() == dfs.TypeLink && from.UID != a.UID {
			a.GID = j.group
		}
	}
	if a.UID != from.UID || a.GID != from.GID {
		return a, from.Mode &^ (modeSetuid | modeSetgid | modeSticky)
	}
	return a, from.Mode
}

// ClonePlan is what a clone needs.
type ClonePlan struct {
	Total   dfs.Use
	Growth  map[QuotaID]dfs.Use
	Names   uint64 // below the top
	Foreign bool   // see TreeJob
	IsArea  bool   // the source is a whole area
}

// PlanClone reads the source of a job in a snapshot, until stop fails. It refuses a tree of which the user may not copy all.
// It fails with a *leftout.Names if the snapshot lacks a part of the tree.
func (v View) PlanClone(job TreeJob, snapshot uint64, stop func() error) (plan ClonePlan, err error) {
	j := &job
	old, top, err := j.sourceIn(v.Within(j.Within), snapshot)
	if err != nil {
		return plan, err
	}
	if j.Top == 0 {
		dir, err := v.stale(j.Folder)
		if err != nil {
			return plan, err
		}
		j.settle(dir)
	}
	accounts, areas, seen := map[dfs.Account]dfs.Use{}, map[dfs.Ino]bool{}, firstNames{}
	var entries uint64 // as the folders count them
	visit := func(dir *walked, name string, in *inode) (*walked, error) {
		if err := cmp.Or(old.visible(in), old.mayCopy(in, &j.Cred)); err != nil {
			return nil, fmt.Errorf("%.400q in the source: %w", dir.path(name), err)
		}
		if dir != nil {
			plan.Names++
		}
		if !seen.first(in) {
			return nil, nil
		}
		a, _ := j.owners(in)
		if accounts[a] = accounts[a].Plus(dfs.Use{Bytes: int64(in.Alloc), Files: 1}); in.Alloc > 0 {
			areas[in.Area] = true
		}
		if !in.IsDir() {
			return nil, nil
		}
		entries += in.Size
		return &walked{inode: in, up: dir, name: name}, stop()
	}
	dir, err := visit(nil, ".", top)
	if err == nil && dir != nil {
		err = old.walk(dir, visit)
	}
	if err == nil && entries != plan.Names {
		err = old.explainMissing(j, dir, entries-plan.Names)
	}
	sums := growth{}
	for a, use := range accounts {
		plan.Total, err = plan.Total.Plus(use), cmp.Or(err, sums.move(v, charge{}, charge{account: a, use: use}))
	}
	for area := range areas {
		shares, failure := v.mayShare(j, area)
		plan.Foreign, err = plan.Foreign || !shares, cmp.Or(err, failure)
	}
	plan.Growth, plan.IsArea = sums, top.Area == top.Ino
	return plan, err
}

// mayShare reports whether a clone may have any record of an area. A mount that can read one byte of a record can read all.
// See docs/adr/0012-clones-between-areas.md.
func (v View) mayShare(j *TreeJob, area dfs.Ino) (bool, error) {
	if j.Volume != 0 { // it becomes an area of its own
		return false, nil
	}
	if a, err := v.area(area); err != nil || a != nil && a.open { // its files may still share records with files outside
		return j.Area == 0, err
	}
	return v.Inside(j.Area, &dfs.Attr{Area: area})
}

// Unfinished reports whether an inode belongs to a clone that mounts of its area must not read yet.
func (v View) Unfinished(ino dfs.Ino) (bool, error) {
	jobs, err := v.TreeJobs()
	return slices.ContainsFunc(jobs, func(j *TreeJob) bool { return j.Foreign && j.Inodes().Contains(uint64(ino.Real())) }), err
}

// ForeignExtents lists extents of a clone whose records have other bytes too. It looks at about limit extents, from a file
// and an offset on. next is where the rest begins; its inode is 0 at the end.
func (v View) ForeignExtents(j *TreeJob, from dfs.FileExtent, limit int) (list []dfs.FileExtent, next dfs.FileExtent, err error) {
	own := j.Inodes()
	err = v.r.Scan(key2(kindExtent, max(own.From, uint64(from.Ino)), from.Off), key1(kindExtent, own.To), func(k, b []byte) (bool, error) {
		e, err := decodeExtent(number(k, 1), b)
		x := dfs.FileExtent{Ino: dfs.Ino(number(k, 0)), Extent: e, Area: j.Area}
		if len(list) >= limit {
			next = x
			return false, err
		}
		for x.Extent = range Records(e) {
			if x.Len < x.RecordLen {
				list = append(list, x)
			}
		}
		return true, err
	})
	slices.SortFunc(list, func(a, b dfs.FileExtent) int {
		return cmp.Or(cmp.Compare(a.Chunk, b.Chunk), cmp.Compare(a.Record, b.Record), cmp.Compare(a.Start, b.Start))
	})
	all := list
	for list = nil; len(all) > 0; {
		n, covered := 0, uint32(0)
		for ; n < len(all) && all[n].Chunk == all[0].Chunk && all[n].Record == all[0].Record; n++ {
			if all[n].Start <= covered {
				covered = max(covered, all[n].Start+all[n].Len)
			}
		}
		if covered < all[0].RecordLen {
			list = append(list, all[:n]...)
		}
		all = all[n:]
	}
	return list, next, err
}
