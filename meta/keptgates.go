package meta

import (
	"cmp"
	"slices"

	"dfs"
)

// This file keeps removed folders as orphans while they close a folder of a snapshot. No other row has their last permissions
// and their last place.

// Reapable reports whether an inode is an orphan that the leader may free.
func (v View) Reapable(ino dfs.Ino) (bool, error) {
	in, err := v.inode(ino)
	if err != nil || in == nil || in.Nlink > 0 || in.trashed != 0 {
		return false, err
	}
	if !in.IsDir() || in.lastIn == 0 {
		return true, nil
	}
	closed := false
	err = v.eachVersion(in, func(old version) (more bool, err error) {
		if closed, err = old.closes(version{in, v}); isVerdict(err) { // the sweep has freed its ACL
			err = nil
		}
		return !closed, err
	})
	if err == nil && !closed {
		var above []version
		above, err = v.hiding(in)
		closed = len(above) > 0
	}
	if err == nil && !closed && in.hides {
		closed, err = v.hasSnapshotUpTo(in.lastIn)
	}
	return !closed, err
}

// uncountKept takes a removed folder off its quotas at once, because a snapshot may keep it as an orphan for months.
func (tx *tx) uncountKept(in *inode) {
	if in.IsDir() && in.lastIn != 0 && tx.memo.level >= TrustLevel {
		in.expired = true
	}
}

// eachVersion calls fn with each version of a folder in the old rows, and of those whose heir it is, while fn wants more.
func (v View) eachVersion(folder *inode, fn func(old version) (more bool, err error)) (err error) {
	more, todo := true, []dfs.Ino{folder.Ino}
	follow := func(in *inode) {
		for _, ino := range [...]dfs.Ino{in.descent.source, in.descent.first} {
			if ino != 0 && !slices.Contains(todo, ino) {
				todo = append(todo, ino)
			}
		}
	}
	follow(folder)
	for i := 0; i < len(todo) && more && err == nil; i++ {
		ino := todo[i]
		err = eachOld(v.r, key1(kindInode, uint64(ino)), after(kindInode, uint64(ino)), func(_ []byte, _, last uint64, row []byte) (bool, error) {
			old, err := decodeInode(ino, row)
			if err != nil || old.Nlink == 0 {
				return err == nil, err
			}
			follow(old)
			more, err = fn(version{old, v.asOf(last)})
			return more, err
		})
	}
	return err
}

// hiding lists folders above a folder that has moved. The first is the highest one that is closed to some user, and is not
// above an earlier place too. The last is the nearest. The list is empty if the move has closed nothing.
func (v View) hiding(folder *inode) ([]version, error) {
	var places []version
	err := v.eachVersion(folder, func(old version) (bool, error) {
		if old.parent != folder.parent && !slices.ContainsFunc(places, func(p version) bool { return p.parent == old.parent }) {
			places = append(places, old)
		}
		return true, nil
	})
	if err != nil || len(places) == 0 {
		return nil, err
	}
	now, err := version{folder, v}.ancestors(dfs.RootIno, v.latest)
	first := len(now)
	for _, place := range places {
		then, thenErr := place.ancestors(dfs.RootIno, v.latest)
		err = cmp.Or(err, thenErr)
		if i := slices.IndexFunc(now[:first], func(f version) bool {
			return !f.open(mayExec) && !f.isAmong(then)
		}); i >= 0 {
			first = i
		}
	}
	return now[first:], err
}

// markHiding notes in the folders above a folder that is being removed that they close it. So they outlive their own removal.
func (tx *tx) markHiding(in *inode) error {
	if !in.IsDir() || in.lastIn == 0 || tx.memo.level < areaLevel {
		return nil
	}
	above, err := tx.v.hiding(in)
	for _, f := range above {
		folder, err := tx.inode(f.Ino)
		if err != nil {
			return err
		}
		if folder != nil && !folder.hides {
			folder.hides, folder.dirty = true, true
		}
	}
	return err
}

// hasSnapshotUpTo reports whether there is a snapshot whose number is not above a bound.
func (v View) hasSnapshotUpTo(bound uint64) (has bool, err error) {
	err = v.r.Scan(key0(kindSnapshot), key0(kindSnapshot+1), func(_, b []byte) (bool, error) {
		s, err := decodeSnapshot(b)
		has = !s.removed && s.Number <= bound
		return !has, err
	})
	if err != nil || has {
		return has, err
	}
	oldest, err := v.AllAreaSnapshots(0, 1)
	return len(oldest) > 0 && oldest[0].Number <= bound, err
}
