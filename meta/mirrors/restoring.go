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

// noteRestore follows the attribute.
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
	_, err := v.GetXattr(dfs.Cred{}, folder, workfolder.RestoringXattr)
	return err == nil, meta.FailureOf(err)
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

// restoringAround reports whether a copy has all or a part of the target of an unfinished restore.
func (l *Leader) restoringAround(ctx context.Context, c *mirrorpb.Copy, top string) (found bool, err error) {
	err = l.group.ReadLong(ctx, func(v meta.View) error {
		v = v.Within(0)
		paths := delta.Paths(v, dfs.RootIno, ctx.Err)
		return v.EachEntry(meta.RestoringTable, 0, func(e meta.Entry) (bool, error) {
			if marked, err := isRestoring(v, dfs.Ino(e.Key)); !marked {
				return true, err
			}
			at, err := paths(dfs.Ino(e.Key))
			found = at != "" && (copied(c, top, at) || contains(at, top))
			return !found, err
		})
	})
	return found, err
}

// copied reports whether a path lies below the top of a copy, and is not excluded.
func copied(c *mirrorpb.Copy, top, at string) bool {
	below, inside := object.Below(top, at)
	for p := path.Join("/", below); inside && p != "/"; p = path.Dir(p) {
		inside = !exclude.Matches(c.Plan.Exclude, p)
	}
	return inside
}
