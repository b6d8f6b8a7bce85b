package history

import (
	"context"
	"path/filepath"

	"dfs"
	"dfs/object"
)

// The S3 object "a" has the name ".s3-f-a" while there is a folder "a". So the versions of one key can have both names.

// twin returns the other path of a file's S3 key; empty if there is none.
func (e *removed) twin() string {
	part, isKey := object.PartOf(e.name, dfs.TypeFile, "")
	if e.Mode&dfs.TypeMask != dfs.TypeFile || !isKey || object.Name(part) != part {
		return ""
	}
	if part == e.name {
		part = object.Escaped(part)
	}
	return filepath.Join(filepath.Dir(e.path), part)
}

// sharesKey reports whether a file's S3 key has another file, or gets a younger one. From level 13 on the leader refuses
// to hide an object too, also one that is put after the plan.
func (u *untrashing) sharesKey(e *removed) bool {
	path := e.twin()
	if path == "" {
		return false
	}
	now, other := u.today(path), u.gets[path]
	return now.IsFile() || other != nil && other.Mode&dfs.TypeMask == dfs.TypeFile && other.BornNanos > e.BornNanos
}

// isOlderObject reports whether an entry is a replaced version of a key that has a later one under its other name.
func (u *untrashing) isOlderObject(e *removed) bool {
	return e.Replaced && (u.sharesKey(e) || e.path == u.target && u.aside != nil && !u.aside.Replaced && byAge(u.aside, e) < 0)
}

// planKey is plan for a target that may also mean an object under its other name. It returns the path of that object if
// it was asked for, and whether the plan itself counts.
func (u *untrashing) planKey(ctx context.Context) (aside string, own bool, err error) {
	err = u.plan(ctx)
	e, named := u.aside, u.named
	if e == nil || e.Replaced || u.today(e.path).Mode != 0 || err != nil && (named != nil || u.folder == u.target) {
		return "", true, err
	}
	switch last := u.last(); {
	case err != nil, named != nil && named.Replaced && byAge(e, named) < 0:
		return e.path, false, nil
	case named != nil && !named.isDir(), e.at.Before(u.since):
	case last == nil:
		return e.path, len(u.back)+len(u.stay)+len(u.skipped) > 0 || u.leftOut() != nil, nil
	case u.together(e, last), u.together(e, u.removal[0]), e.Uid == last.Uid && e.at.After(last.at) && e.at.Before(u.removal[0].at):
		return e.path, true, nil
	case named == nil && e.at.After(u.removal[0].at):
		return e.path, false, nil
	}
	u.stay = append(u.stay, e.path)
	return "", true, nil
}
