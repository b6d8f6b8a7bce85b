package mirrors

import (
	"cmp"
	"context"
	"path"

	"dfs"
	"dfs/internal/exclude"
	"dfs/internal/workfolder"
	"dfs/meta"
	"dfs/meta/delta"
	"dfs/meta/duty"
	"dfs/object"
	"dfs/proto/mirrorpb"
)

// A round beside an unfinished 'dfs backup restore' copies half its result. The target's attribute says whether the restore has
// ended, and an entry leads to that target from any copy above or below it. 'dfs import' counts as a restore here.

// noteRestore removes the entries of ended restores. It also makes one for an attribute from before meta.TrustLevel.
func (l *Leader) noteRestore(ctx context.Context, cred dfs.Cred, folder dfs.Ino) error {
	if cred.UID != 0 {
		return dfs.EPERM
	} else if l.group.Node().Level() < meta.TrustLevel { // there are no copies yet
		return nil
	}
	return duty.ChangeEntries(ctx, l.term.Term, func(v meta.View) ([]meta.Entry, error) {
		list, err := endedRestores(v)
		if marked, failure := isRestoring(v, folder); !marked || err != nil {
			return nil, cmp.Or(err, failure)
		}
		e, err := v.Entry(meta.RestoringTable, uint64(folder))
		e.Revision, e.Value = e.Revision+1, []byte{1}
		return append(list, e), err
	})
}

func isRestoring(v meta.View, folder dfs.Ino) (bool, error) {
	a, err := v.GetAttr(folder)
	if err == nil {
		_, err = v.GetXattr(dfs.Cred{}, folder, workfolder.RestoringXattr)
	}
	return err == nil && a.IsDir(), meta.FailureOf(err)
}

// endedMax is how many entries of ended restores a new one removes.
const endedMax = 100

func endedRestores(v meta.View) (removals []meta.Entry, err error) {
	err = v.EachEntry(meta.RestoringTable, 0, func(e meta.Entry) (bool, error) {
		marked, err := isRestoring(v, dfs.Ino(e.Key))
		if !marked {
			removals = append(removals, meta.Entry{Table: e.Table, Key: e.Key, Revision: e.Revision + 1})
		}
		return len(removals) < endedMax, err
	})
	return removals, err
}

// findRestore returns the path of an unfinished restore's target that matches; empty if there is none.
func (l *Leader) findRestore(ctx context.Context, matches func(at string) bool) (found string, err error) {
	err = l.group.ReadLong(ctx, func(v meta.View) error {
		v = v.Within(0)
		paths := delta.Paths(v, dfs.RootIno, ctx.Err)
		return v.EachEntry(meta.RestoringTable, 0, func(e meta.Entry) (bool, error) {
			if marked, err := isRestoring(v, dfs.Ino(e.Key)); !marked {
				return true, err
			}
			at, err := paths(dfs.Ino(e.Key))
			if at != "" && matches(at) {
				found = at
			}
			return found == "", err
		})
	})
	return found, err
}

// restoringAround finds such a target of which a copy has all or a part.
func (l *Leader) restoringAround(ctx context.Context, c *mirrorpb.Copy, top string) (string, error) {
	return l.findRestore(ctx, func(at string) bool { return copied(c, top, at) || contains(at, top) })
}

// refuseUnfinished fails with EBUSY for a folder at or below such a target. A limited mount cannot read the attribute.
func (l *Leader) refuseUnfinished(ctx context.Context, folder dfs.Ino) error {
	var top string
	err := l.group.ReadLong(ctx, func(v meta.View) (err error) {
		top, err = delta.Paths(v.Within(0), dfs.RootIno, ctx.Err)(folder)
		return err
	})
	if err != nil || top == "" {
		return err
	}
	if found, err := l.findRestore(ctx, func(at string) bool { return contains(at, top) }); found == "" {
		return err
	}
	return dfs.EBUSY
}

// copied reports whether a path lies below the top of a copy, and is not excluded.
func copied(c *mirrorpb.Copy, top, at string) bool {
	below, inside := object.Below(top, at)
	for p := path.Join("/", below); inside && p != "/"; p = path.Dir(p) {
		inside = !exclude.Matches(c.Plan.Exclude, p)
	}
	return inside
}
