package query

import (
	"cmp"
	"errors"
	"fmt"

	"dfs"
	"dfs/internal/transfer/omission"
	"dfs/meta"
	"dfs/meta/row"
)

// This file finds out what a job has left out. It reads other rows than the job's own walk, so that one mistake cannot
// make both agree.

// eachAbsent calls fn for the names in a folder of a snapshot that lead to no inode: they are purged, or left out.
func eachAbsent(v meta.View, dir dfs.Ino, fn func(e row.Dentry, purged bool) error) error {
	return v.Rows.Scan(row.Key1(row.KindDentry, uint64(dir)), row.After(row.KindDentry, uint64(dir)), func(_, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		for _, e := range list {
			if err != nil || !v.Purged(e.Ino) {
				continue
			}
			if err = v.WhyAbsent(e); meta.IsVerdict(err) {
				err = fn(e, !errors.Is(err, meta.ErrLeftOut))
			}
		}
		return true, err
	})
}

// explainMissing names the entries that the folders of a clone's source count, and that the walk has not met. A purged file
// is no part of a snapshot that the user has named, but the present has it.
func explainMissing(v meta.View, j *meta.TreeJob, top *Walked, missing uint64) error {
	var lacks omission.Report
	search := func(dir *Walked) error {
		return eachAbsent(v, dir.Ino, func(e row.Dentry, purged bool) error {
			if missing--; !purged || !j.Source.IsHidden() {
				lacks.Add(dir.Path(e.Name))
			}
			return nil
		})
	}
	if err := search(top); err != nil {
		return err
	}
	err := walkTree(v, top, func(up *Walked, name string, in *row.Inode) (*Walked, error) {
		if !in.IsDir() {
			return nil, nil
		}
		dir := &Walked{Inode: in, Up: up, Name: name}
		return dir, search(dir)
	})
	switch {
	case err != nil:
		return err
	case lacks.Count > 0:
		return fmt.Errorf("the clone would not be whole, because its snapshot lacks %w", &lacks)
	case missing != 0:
		return fmt.Errorf("the folders of the source count %d more names than they have: run 'dfs check': %w", int64(missing), dfs.EIO)
	}
	return nil
}

// CheckClone counts the rows that a clone has got, and fails with EIO unless they are those of its plan.
func CheckClone(v meta.View, j *meta.TreeJob, names uint64) error {
	var has dfs.Use
	var entries uint64
	own := j.Inodes()
	scan := func(kind byte, fn func(k, b []byte) (bool, error)) error {
		return v.Rows.Scan(row.Key1(kind, own.From), row.Key1(kind, own.To), fn)
	}
	if err := scan(row.KindInode, func(_, _ []byte) (bool, error) { has.Files++; return true, nil }); err != nil {
		return err
	}
	err := scan(row.KindDentry, func(_, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		entries += uint64(len(list))
		return true, err
	})
	if err != nil {
		return err
	}
	err = scan(row.KindExtent, func(k, b []byte) (bool, error) {
		e, err := row.DecodeExtent(row.Number(k, 1), b)
		has.Bytes += int64(e.Len)
		return true, err
	})
	if err == nil && (has != j.Total || entries != names) {
		err = fmt.Errorf("the clone has %d names, %d inodes and %d bytes, and its source %d, %d and %d: %w", entries, has.Files, has.Bytes, names, j.Total.Files, j.Total.Bytes, dfs.EIO)
	}
	return err
}

// missed reports whether a restore cannot make a name as it was. A purged file, and a folder with a schedule of its own
// that is still in its place, are out of the snapshot because an admin wants that.
func (d *Difference) missed(today meta.View, snapshot uint64) bool {
	if !d.LeftOut || d.purged || d.Old != nil || d.New == nil || !d.New.IsDir() {
		return d.LeftOut && !d.purged
	}
	s, _ := today.Schedule(d.New.Area)                       // after an error, the name counts as missed
	return !s.Own || snapshot <= s.Gaps[len(s.Gaps)-1].After // the earlier gaps may be dropped history
}

// CheckRestore compares a target with its snapshot after a restore, and fails with a *omission.Report. What has changed since the
// restore began may be the work of programs, so it only has to exist, and to have the old size if it has the old mtime.
func CheckRestore(v meta.View, snapshot uint64, at meta.Target, began dfs.Time, scout Scout, stop func() error) error {
	old, oldErr := v.Then(snapshot, at)
	now, err := v.Walk(dfs.RootIno, at.Path())
	aside, asideErr := changedAside(v, snapshot, at.Path())
	if err = cmp.Or(oldErr, err, asideErr); err != nil {
		return err
	}
	var left omission.Report
	if aside != "" {
		left.Add(aside + " (the S3 object of this name)")
	}
	err = Changes(v.At(snapshot), v, Difference{Path: at.Path(), Old: &old, New: &now}, scout, stop, func(d Difference) error {
		switch {
		case d.relinked && d.Old.Nlink > 1:
			left.Add(d.Path + " (a copy, not a hard link)")
		case d.relinked:
			left.Add(d.Path + " (a hard link, not a separate file)")
		case d.missed(v, snapshot):
			left.Add(d.Path)
		case d.LeftOut, d.Old == nil && d.New.IsDir(): // such a folder may stay for what the snapshot leaves out
		case d.New == nil, d.Old != nil && d.Old.IsDir() != d.New.IsDir(): // also if it has the name of an old file
			left.Add(d.Path)
		case d.Old != nil && !d.folders() && d.Old.Mtime == d.New.Mtime && d.Old.Mode == d.New.Mode: // its bytes may just be moving
			if d.Old.Size != d.New.Size || d.Old.Alloc != d.New.Alloc {
				left.Add(d.Path)
			}
		case d.New.Ctime.Compare(began) < 0:
			left.Add(d.Path)
		}
		return nil
	})
	if err == nil && left.Count > 0 {
		err = fmt.Errorf("these names are not as they were: %w", &left)
	}
	return err
}
