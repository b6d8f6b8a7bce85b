package meta

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"

	"dfs"
)

// Difference is a name that differs between two states.
type Difference struct {
	Path     string
	Old, New *dfs.Attr // nil: that state lacks the name
}

// diffPage is how many entries of a folder are read at once.
const diffPage = 1024

// Unchanged reports whether two views have the same at a name. Only permissions count of a folder. A restored copy
// counts as its original: it has the same attributes, xattrs and extents.
func Unchanged(from, to View, old, now *dfs.Attr) (bool, error) {
	switch {
	case old.Ino == 0 || now.Ino == 0 || old.Mode != now.Mode || old.UID != now.UID || old.GID != now.GID:
		return false, nil
	case old.IsDir():
		return true, nil
	case old.Ino == now.Ino:
		return old.Change == now.Change, nil
	case old.Size != now.Size || old.Mtime != now.Mtime || old.Rdev != now.Rdev || old.Nlink != now.Nlink:
		return false, nil
	}
	a, errA := from.fingerprint(old.Ino)
	b, errB := to.fingerprint(now.Ino)
	return a == b, cmp.Or(errA, errB)
}

// fingerprint hashes the target, the xattrs and the extents of an inode.
func (v View) fingerprint(ino dfs.Ino) (sum [sha256.Size]byte, err error) {
	in, err := v.stale(ino)
	if err != nil {
		return sum, err
	}
	h := sha256.New()
	fmt.Fprintf(h, "%q", in.target)
	for _, rows := range []struct {
		kind byte
		of   uint64
	}{{kindXattr, uint64(ino)}, {kindExtent, in.bodyOf()}} {
		first := key1(rows.kind, rows.of)
		err = cmp.Or(err, v.r.Scan(first, after(rows.kind, rows.of), func(k, b []byte) (bool, error) {
			_, plain := cutBorn(b)
			fmt.Fprintf(h, "%c%q%q", rows.kind, k[len(first):], plain)
			return true, nil
		}))
	}
	return [sha256.Size]byte(h.Sum(nil)), err
}

// Diff calls fn for a name if it differs between two views, and for all that differ below it, until fn fails.
func Diff(from, to View, top Difference, fn func(Difference) error) error {
	var same bool
	var err error
	if top.Old != nil && top.New != nil {
		same, err = Unchanged(from, to, top.Old, top.New)
	}
	if err == nil && !same {
		err = fn(top)
	}
	if err != nil {
		return err
	}
	err = from.eachEntry(top.Old, func(e *dfs.Entry) error {
		now, err := to.entry(top.New, e.Name)
		if err != nil {
			return err
		}
		return Diff(from, to, Difference{path.Join(top.Path, e.Name), &e.Attr, now}, fn)
	})
	if err != nil {
		return err
	}
	return to.eachEntry(top.New, func(e *dfs.Entry) error {
		if old, err := from.entry(top.Old, e.Name); err != nil || old != nil {
			return err
		}
		return Diff(from, to, Difference{path.Join(top.Path, e.Name), nil, &e.Attr}, fn)
	})
}

// entry finds a name in what may be a folder; nil when there is none.
func (v View) entry(dir *dfs.Attr, name string) (*dfs.Attr, error) {
	if dir == nil || !dir.IsDir() {
		return nil, nil
	}
	a, err := v.Lookup(dfs.Cred{Checked: true}, dir.Ino, name)
	if errors.Is(err, dfs.ENOENT) {
		return nil, nil
	}
	return &a, err
}

// eachEntry calls fn for the entries of what may be a folder, until fn fails.
func (v View) eachEntry(dir *dfs.Attr, fn func(*dfs.Entry) error) error {
	for cookie, end := uint64(0), dir == nil || !dir.IsDir(); !end; {
		l, err := v.ReadDir(dfs.Cred{Checked: true}, dir.Ino, cookie, diffPage, true)
		for i := 0; err == nil && i < len(l.Entries); i++ {
			cookie, err = l.Entries[i].Cookie, fn(&l.Entries[i])
		}
		if end = l.End; err != nil {
			return err
		}
	}
	return nil
}
