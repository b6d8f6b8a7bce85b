package mirrors

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/proto/mirrorpb"
)

// During a round the files of a mirror are half old and half new, which no copy of them may take for whole.

var errTorn = fmt.Errorf("a mirror there is in the middle of a round: take its %s/@latest: %w", dfs.SnapshotsLongName, dfs.EBUSY)

// mayBeTorn reports whether a snapshot that was just created may have half a round of a copy.
func mayBeTorn(c *mirrorpb.Copy, snapshot uint64) bool {
	return c.Kind == mirrorpb.Copy_MIRROR && (c.State.Torn || c.State.Snapshot >= snapshot)
}

// CheckWhole fails with EBUSY if a snapshot that was just created may have half a round in a file or tree.
func (l *Leader) CheckWhole(ctx context.Context, top dfs.Ino, snapshot uint64) error {
	return l.checkNotTorn(ctx, top, snapshot, true)
}

// checkNotTorn looks at the mirrors around an inode, and with below also at those in it.
func (l *Leader) checkNotTorn(ctx context.Context, ino dfs.Ino, snapshot uint64, below bool) error {
	for _, c := range l.all() {
		if !mayBeTorn(c, snapshot) {
			continue
		}
		if err := l.term.Group().Read(ctx, func(v meta.View) error {
			overlaps, err := overlap(v, dfs.Ino(c.Folder), ino, below)
			if overlaps {
				return errTorn
			}
			return meta.FailureOf(err) // the caller meets a verdict itself
		}); err != nil {
			return err
		}
	}
	return nil
}

func overlap(v meta.View, mirror, ino dfs.Ino, below bool) (bool, error) {
	a, err := v.GetAttr(ino)
	if err != nil || mirror == dfs.RootIno {
		return err == nil, err
	}
	if inside, err := v.Inside(mirror, &a); inside || err != nil || !below {
		return inside, err
	}
	top, err := v.Latest(mirror)
	if top.Inode == nil {
		return false, err
	}
	above, failure := top.Ancestors(dfs.RootIno, v.Latest)
	return slices.ContainsFunc(above, func(f meta.Version) bool { return f.Ino == ino }), cmp.Or(err, failure)
}
