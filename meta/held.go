package meta

import "dfs"

// A removed file counts for quotas until it is closed, also if the trash has taken it. The state does not know what is open.
// So from level 9 on it holds each such file, and the leader releases those that no session has open.

// hold makes a file in the trash count for quotas.
func (tx *tx) hold(in *inode) error {
	if tx.memo.level < 9 || len(tx.memo.quotas) == 0 || !in.IsFile() || in.held {
		return nil
	}
	in.held, in.dirty = true, true
	return tx.t.Set(key1(kindHeld, uint64(in.Ino)), markerRow)
}

func (tx *tx) unhold(in *inode) error {
	if !in.held {
		return nil
	}
	in.held, in.dirty = false, true
	return tx.t.Delete(key1(kindHeld, uint64(in.Ino)))
}

// grows makes a removed file count again that a program writes to. It may be open since before the first quota.
func (tx *tx) grows(in *inode) error {
	if holder := in.Rdev != 0 && in.Area == 0 && tx.memo.level >= TrustLevel; in.expired && tx.memo.level >= 9 && !holder { // see Create.tmpfile
		in.expired = false
	}
	if in.trashed == 0 || in.held {
		return nil
	}
	err := tx.hold(in)
	if in.held {
		tx.orphans = append(tx.orphans, in.Ino) // the program may have closed it by now
	}
	return err
}

// ReleaseTrashed says that no session has these files of the trash open. It skips all other inodes.
type ReleaseTrashed struct{ Inodes []dfs.Ino }

func (o *ReleaseTrashed) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	for _, ino := range o.Inodes {
		in, err := tx.inode(ino)
		if err == nil && in != nil {
			err = tx.unhold(in)
		}
		if err != nil {
			return Reply{}, err
		}
	}
	return Reply{}, nil
}

// IsHeld reports whether a file of the trash counts for quotas.
func (v View) IsHeld(ino dfs.Ino) (bool, error) {
	b, err := v.r.Get(key1(kindHeld, uint64(ino)))
	return b != nil, err
}

// Held lists at most limit files of the trash after an inode that count for quotas.
func (v View) Held(from dfs.Ino, limit int) (list []dfs.Ino, err error) {
	err = v.r.Scan(after(kindHeld, uint64(from)), key0(kindHeld+1), func(k, _ []byte) (bool, error) {
		list = append(list, dfs.Ino(number(k, 0)))
		return len(list) < limit, nil
	})
	return list, err
}

// readHeld compares the markers with their inodes.
func (c *checker) readHeld() {
	markers := 0
	c.each(kindHeld, 1, func(k, _ []byte) error {
		markers++
		in, err := c.v.inode(dfs.Ino(number(k, 0)))
		if err == nil && (in == nil || !in.held || in.trashed == 0) {
			c.ino(dfs.Ino(number(k, 0)), "is listed under %c, and is no held file of the trash", kindHeld)
		}
		return err
	})
	if markers != c.held {
		c.other("the trash has %d held files, and lists %d", c.held, markers)
	}
}
