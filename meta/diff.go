package meta

import (
	"errors"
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

// Unchanged reports whether an inode is the same in two states. Only permissions count of a folder.
func Unchanged(old, now *dfs.Attr) bool {
	if old.IsDir() && now.IsDir() {
		return old.Mode == now.Mode && old.UID == now.UID && old.GID == now.GID
	}
	return old.Ino == now.Ino && old.Change == now.Change
}

// Diff calls fn for a name if it differs between two views, and for all that differ below it, until fn fails.
func Diff(from, to View, top Difference, fn func(Difference) error) error {
	if top.Old == nil || top.New == nil || !Unchanged(top.Old, top.New) {
		if err := fn(top); err != nil {
			return err
		}
	}
	err := from.eachEntry(top.Old, func(e *dfs.Entry) error {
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
