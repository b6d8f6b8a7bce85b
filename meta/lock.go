package meta

import (
	"cmp"
	"errors"

	"dfs"
	"dfs/meta/row"
)

// locksMax is how many locks of one file a session can have.
const locksMax = 4096

// Held is a lock with its session.
type Held struct {
	Ino     dfs.Ino // of a file, or dfs.LockNameIno
	Session dfs.SessionID
	dfs.Lock
}

func (o *SetLock) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	if !o.Closed && (!o.Lock.Valid() || o.Ino.IsLockName() != (o.Lock.Kind == dfs.LockName)) {
		return Reply{}, dfs.EINVAL
	}
	if o.Refuse {
		return Reply{}, dfs.EAGAIN
	}
	if !o.Closed && o.Lock.Type != dfs.Unlocked {
		return o.lock(tx)
	}
	mine, err := tx.v.locksOf(o.Ino, tx.c.Session)
	if err != nil || mine == nil {
		return Reply{}, err
	}
	next := mine.Set(o.Lock)
	if o.Closed {
		next = mine.Closed(o.Lock.File)
	}
	if len(next) > locksMax {
		return Reply{}, dfs.ENOLCK // a hole in one lock makes two
	}
	return Reply{}, tx.putLocks(o.Ino, next)
}

// lock gives the session a lock.
func (o *SetLock) lock(tx *tx) (Reply, error) {
	if !o.Ino.IsLockName() {
		if _, err := tx.stale(o.Ino); err != nil {
			return Reply{}, err
		}
	}
	var mine dfs.Locks
	err := tx.v.locks(o.Ino, func(session dfs.SessionID, ls dfs.Locks) error {
		if session == tx.c.Session {
			mine = ls
		} else if _, is := ls.Against(o.Lock); is {
			return dfs.EAGAIN
		}
		return nil
	})
	if err != nil {
		return Reply{}, err
	}
	if _, is := mine.Conflict(o.Lock); is {
		return Reply{}, dfs.EAGAIN
	}
	set := o.Lock
	set.Token = 0
	if o.Ino.IsLockName() {
		if set.Token, err = tx.nextToken(); err != nil {
			return Reply{}, err
		}
	}
	if mine = mine.Set(set); len(mine) > locksMax {
		return Reply{}, dfs.ENOLCK
	}
	return Reply{Token: set.Token}, tx.putLocks(o.Ino, mine)
}

func (o *PutLocks) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	if len(o.Locks) > locksMax {
		return Reply{}, dfs.ENOLCK
	}
	var mine dfs.Locks
	for _, l := range o.Locks {
		if _, is := mine.Conflict(l); is || !l.Valid() || l.Type == dfs.Unlocked || l.Kind == dfs.LockName {
			return Reply{}, dfs.EINVAL
		}
		if n := len(mine) - 1; n >= 0 && cmp.Or(cmp.Compare(mine[n].Kind, l.Kind), cmp.Compare(mine[n].Owner, l.Owner), cmp.Compare(mine[n].End, l.Start)) < 0 {
			mine = append(mine[:n], mine[n:].Set(l)...) // clients send them in order, and to sort thousands for each takes seconds
		} else {
			mine = mine.Set(l)
		}
	}
	if len(mine) == 0 {
		return Reply{}, tx.putLocks(o.Ino, nil)
	} else if _, err := tx.stale(o.Ino); err != nil {
		return Reply{}, err
	}
	err := tx.v.locks(o.Ino, func(session dfs.SessionID, ls dfs.Locks) error {
		for _, l := range mine {
			if _, is := ls.Against(l); is && session != tx.c.Session {
				return dfs.EAGAIN
			}
		}
		return nil
	})
	if err != nil {
		return Reply{}, err
	}
	return Reply{}, tx.putLocks(o.Ino, mine)
}

func (tx *tx) nextToken() (uint64, error) {
	b, err := tx.t.Get(row.Key0(row.KindToken))
	if err != nil {
		return 0, err
	}
	var last uint64
	if b != nil {
		if last, err = row.DecodeNumber("token", b); err != nil {
			return 0, err
		}
	}
	return last + 1, tx.t.Set(row.Key0(row.KindToken), row.EncodeNumber(nil, last+1))
}

// putLocks writes the locks of the session.
func (tx *tx) putLocks(ino dfs.Ino, ls dfs.Locks) error {
	stored, marker := row.Key2(row.KindLock, uint64(ino), uint64(tx.c.Session)), row.Key2(row.KindLocked, uint64(tx.c.Session), uint64(ino))
	if len(ls) == 0 {
		return errors.Join(tx.t.Delete(stored), tx.t.Delete(marker))
	}
	return errors.Join(tx.t.Set(stored, row.EncodeLocks(nil, ls)), tx.t.Set(marker, row.Marker))
}

// unlockAll removes all locks of a session.
func (tx *tx) unlockAll(id dfs.SessionID) error {
	var inos []uint64
	lo, hi := row.Key1(row.KindLocked, uint64(id)), row.After(row.KindLocked, uint64(id))
	err := tx.t.Scan(lo, hi, func(k, _ []byte) (bool, error) {
		inos = append(inos, row.Number(k, 1))
		return true, nil
	})
	if err != nil {
		return err
	}
	for _, ino := range inos {
		if err := tx.t.Delete(row.Key2(row.KindLock, ino, uint64(id))); err != nil {
			return err
		}
	}
	return tx.deleteRows(lo, hi)
}

// locks calls fn for each session that has locks of a file, until it fails.
func (v View) locks(ino dfs.Ino, fn func(dfs.SessionID, dfs.Locks) error) error {
	return v.Rows.Scan(row.Key1(row.KindLock, uint64(ino)), row.After(row.KindLock, uint64(ino)), func(k, b []byte) (bool, error) {
		ls, err := row.DecodeLocks(b)
		if err != nil {
			return false, err
		}
		return true, fn(dfs.SessionID(row.Number(k, 1)), ls)
	})
}

// locksOf returns the locks that one session has of a file.
func (v View) locksOf(ino dfs.Ino, session dfs.SessionID) (dfs.Locks, error) {
	return readRow(v, row.Key2(row.KindLock, uint64(ino), uint64(session)), row.DecodeLocks)
}

// Conflicts lists the locks that conflict with one that a session wants.
func (v View) Conflicts(session dfs.SessionID, ino dfs.Ino, want dfs.Lock) ([]Held, error) {
	var out []Held
	err := v.locks(ino, func(holder dfs.SessionID, ls dfs.Locks) error {
		for _, l := range ls {
			if same := holder == session; l.Excludes(want, same) && !(same && l.Owner == want.Owner) {
				out = append(out, Held{ino, holder, l})
			}
		}
		return nil
	})
	return out, err
}

// Holds reports whether a session has locks of a file at all, and whether an owner has
// some of a kind.
func (v View) Holds(session dfs.SessionID, ino dfs.Ino, kind dfs.LockKind, owner uint64) (any, own bool, err error) {
	ls, err := v.locksOf(ino, session)
	return len(ls) > 0, ls.Holds(kind, owner), err
}

// LocksOf lists the locks that a session has of a file.
func (v View) LocksOf(session dfs.SessionID, ino dfs.Ino) (dfs.Locks, error) {
	return v.locksOf(ino, session)
}

// Locks lists locks by inode, after the inode after. It lists all locks of an inode, and stops after limit locks.
func (v View) Locks(after dfs.Ino, limit int) ([]Held, error) {
	var out []Held
	lo := row.Key1(row.KindLock, uint64(after)+1)
	err := v.Rows.Scan(lo, row.Key0(row.KindLock+1), func(k, b []byte) (bool, error) {
		ino := dfs.Ino(row.Number(k, 0))
		if len(out) >= limit && out[len(out)-1].Ino != ino {
			return false, nil
		}
		ls, err := row.DecodeLocks(b)
		for _, l := range ls {
			out = append(out, Held{ino, dfs.SessionID(row.Number(k, 1)), l})
		}
		return true, err
	})
	return out, err
}
