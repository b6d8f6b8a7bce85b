package query

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/row"
)

// Difference is a name that differs between two states.
type Difference struct {
	Path     string
	Old, New *dfs.Attr // nil: that state lacks the name

	subvolume dfs.Ino // of the nearest folder above that both states have
	LeftOut   bool    // one state is a snapshot that says nothing about the name
	purged    bool    // that is because of a purge

	relinked bool // only its hard links differ
}

func (d *Difference) folders() bool {
	return d.Old != nil && d.New != nil && d.Old.IsDir() && d.New.IsDir()
}

// diffPage is how many entries of a folder are read at once.
const diffPage = 1024

// Unchanged reports whether programs find the same at a name in two views. Only permissions and xattrs count of a folder. A
// restored copy counts as its original: it has the same attributes and xattrs, and the same row.Content or extents.
func Unchanged(from, to meta.View, old, now *dfs.Attr) (bool, error) {
	switch {
	case old.Ino == 0 || now.Ino == 0 || old.Mode != now.Mode || old.UID != now.UID || old.GID != now.GID || old.XattrBytes != now.XattrBytes:
		return false, nil
	case old.IsFile() && (old.Flags^now.Flags)&dfs.FlagAside != 0: // it is an object in only one of them
		return false, nil
	case old.Ino == now.Ino && old.Change == now.Change, old.IsDir() && old.XattrBytes == 0:
		return true, nil
	case !old.IsDir() && (old.Size != now.Size || old.Mtime != now.Mtime || old.Rdev != now.Rdev):
		return false, nil
	}
	was, errA := from.ExistingInode(old.Ino)
	is, errB := to.ExistingInode(now.Ino)
	if err := cmp.Or(errA, errB); err != nil {
		return false, err
	}
	// A quota or a conversion raises the version of an inode, and a conversion moves its bytes. Neither sets its ctime.
	sameBytes := old.IsDir() || old.IsFile() && was.Content() == is.Content() && (old.Ino == now.Ino || old.Alloc == now.Alloc)
	if !sameBytes && old.Ino == now.Ino && old.Ctime == now.Ctime {
		cl, err := to.ClusterRow()
		if err != nil {
			return false, err
		}
		sameBytes = cl.Level < format.DataVersions
	}
	a, errA := fingerprint(from, was, !sameBytes)
	b, errB := fingerprint(to, is, !sameBytes)
	return a == b, cmp.Or(errA, errB)
}

// IsRestored reports whether a folder of today has all that meta.Recover would give it of an old one, apart from the atime.
func IsRestored(then, v meta.View, old, now dfs.Ino) (bool, error) {
	was, errA := then.ExistingInode(old)
	is, errB := v.ExistingInode(now)
	if err := cmp.Or(errA, errB); err != nil {
		return false, err
	}
	if old == now && was.Change == is.Change {
		return true, nil
	}
	isOrContinuesIt := old == now || is.Descent.First != 0
	sameMarks := was.Flags == is.Flags && was.S3.Digest == is.S3.Digest && was.S3.Implied == is.S3.Implied && was.S3.Kept == is.S3.Kept
	if !isOrContinuesIt || !sameMarks || was.Mtime != is.Mtime || was.Layout != is.Layout {
		return false, nil
	}
	return Unchanged(then, v, &was.Attr, &is.Attr)
}

// StillThere reports whether a file of a snapshot has a name today, and is unchanged.
func StillThere(v meta.View, then meta.View, ino dfs.Ino) (bool, error) {
	old, oldErr := then.InodeRow(ino)
	now, err := v.InodeRow(ino)
	if old == nil || now == nil || now.Nlink == 0 {
		return false, cmp.Or(oldErr, err)
	}
	return Unchanged(then, v, &old.Attr, &now.Attr)
}

// fingerprint hashes the target and the xattrs of an inode, and with extents those too.
func fingerprint(v meta.View, in *row.Inode, extents bool) (sum [sha256.Size]byte, err error) {
	h := sha256.New()
	fmt.Fprintf(h, "%q", in.Target)
	var run dfs.Extent // a move joins the rows of a copy, and not old ones
	for _, rows := range []struct {
		kind   byte
		of     uint64
		wanted bool
	}{{row.KindXattr, uint64(in.Ino), in.XattrBytes > 0}, {row.KindExtent, in.BodyOf(), extents}} {
		if !rows.wanted {
			continue
		}
		first := row.Key1(rows.kind, rows.of)
		err := v.Rows.Scan(first, row.After(rows.kind, rows.of), func(k, b []byte) (bool, error) {
			if rows.kind == row.KindExtent { // a copy may have the same records in other series
				return true, meta.EachRecord(k, b, func(_ dfs.Ino, e dfs.Extent) error {
					if meta.Joins(run, e) {
						run.Len += e.Len
					} else {
						fmt.Fprint(h, run)
						run = e
					}
					return nil
				})
			}
			_, plain := row.CutBorn(b)
			fmt.Fprintf(h, "%c%q%q", rows.kind, k[len(first):], plain)
			return true, nil
		})
		if err != nil {
			return sum, err
		}
	}
	fmt.Fprint(h, run)
	return [sha256.Size]byte(h.Sum(nil)), nil
}

// Diff calls fn for a name if it differs between two views, and for all that differ below it, until fn fails.
func Diff(from, to meta.View, top Difference, fn func(Difference) error) error {
	return Compare(from, to, top, func(d Difference, same bool) error {
		if same {
			return nil
		}
		return fn(d)
	})
}

// Compare is Diff for all names.
func Compare(from, to meta.View, top Difference, fn func(d Difference, same bool) error) error {
	return Guide(nil).compare(from, to, top, fn)
}

// compare is Compare for the names to which the guide leads. It may fail with errUnguided.
func (g Guide) compare(from, to meta.View, top Difference, fn func(d Difference, same bool) error) error {
	return (&Pairs{guide: g}).compare(from.Cached(), to.Cached(), top, fn)
}

func (p *Pairs) compare(from, to meta.View, top Difference, fn func(d Difference, same bool) error) error {
	oldOut, oldErr := to.LeavesOut(top.Old)
	newOut, err := from.LeavesOut(top.New)
	if err = cmp.Or(err, oldErr); err != nil {
		return err
	}
	if top.LeftOut = top.LeftOut || oldOut || newOut; top.LeftOut {
		return fn(top, true)
	}
	var same bool
	if top.Old != nil && top.New != nil {
		same, err = Unchanged(from, to, top.Old, top.New)
	}
	if err == nil && same {
		same, err = p.Match(from, to, top.Old, top.New)
		top.relinked = !same
	}
	if err == nil && same && top.folders() && top.Old.Layout != top.New.Layout {
		var cl row.Cluster
		cl, err = to.ClusterRow()
		same = cl.Level < format.RestoredRules // from then on, a restore brings the policy back
	}
	if err == nil {
		err = fn(top, same)
	}
	if err != nil {
		return err
	}
	if top.folders() {
		top.subvolume = top.New.Area
	}
	old, now := side{from, top.Old}, side{to, top.New}
	err = p.guide.eachEntry(old, now, func(e *dfs.Entry) error {
		now, err := entry(to, top.New, e.Name)
		leftOut := errors.Is(err, meta.ErrLeftOut)
		if err != nil && !leftOut {
			return err
		}
		return p.compare(from, to, Difference{Path: path.Join(top.Path, e.Name), Old: &e.Attr, New: now, subvolume: top.subvolume, LeftOut: leftOut}, fn)
	})
	if err == nil && from.Scope != nil && !p.guide.Knows(top.Old, top.New) && old.isFolder() {
		err = eachAbsent(from, top.Old.Ino, func(e row.Dentry, purged bool) error {
			if purged {
				return nil
			}
			if now, err := entry(to, top.New, e.Name); now != nil || err != nil && !errors.Is(err, meta.ErrLeftOut) {
				return err
			}
			return fn(Difference{Path: path.Join(top.Path, e.Name), LeftOut: true}, true)
		})
	}
	if err != nil {
		return err
	}
	return p.guide.eachEntry(now, old, func(e *dfs.Entry) error {
		old, err := entry(from, top.Old, e.Name)
		leftOut := errors.Is(err, meta.ErrLeftOut)
		if err != nil && !leftOut || old != nil {
			return err
		}
		purged := false
		if !leftOut && top.folders() {
			if purged, err = HadName(from, top.Old.Ino, e.Name); err != nil {
				return err
			}
		}
		return p.compare(from, to, Difference{Path: path.Join(top.Path, e.Name), New: &e.Attr, subvolume: top.subvolume, LeftOut: leftOut || purged, purged: purged}, fn)
	})
}

// HadName reports whether a folder of a snapshot had a name, also one that is purged or left out.
func HadName(v meta.View, dir dfs.Ino, name string) (bool, error) {
	b, err := v.Bucket(dir, name)
	return b.Find(name) >= 0, err
}

// entry finds a name in what may be a folder; nil when there is none. It fails with ErrLeftOut.
func entry(v meta.View, dir *dfs.Attr, name string) (*dfs.Attr, error) {
	if dir == nil || !dir.IsDir() {
		return nil, nil
	}
	a, err := v.Lookup(dfs.Cred{Checked: true}, dir.Ino, name)
	if errors.Is(err, meta.ErrLeftOut) {
		return nil, err
	}
	if errors.Is(err, dfs.ENOENT) {
		return nil, nil
	}
	return &a, err
}

// side is what one of two views has at a path; dir may be nil, or no folder.
type side struct {
	v   meta.View
	dir *dfs.Attr
}

func (s side) isFolder() bool { return s.dir != nil && s.dir.IsDir() }

// eachEntry calls fn for those entries of one side that may differ from the other, until fn fails. It prepares the other side for
// lookups of these names: both have the same order.
func (g Guide) eachEntry(listed, other side, fn func(*dfs.Entry) error) error {
	page := func(cookie uint64) (meta.Listing, error) {
		if g.Knows(listed.dir, other.dir) {
			return g.ReadDir(listed.v, listed.dir.Ino, cookie, diffPage)
		}
		for _, s := range []side{listed, other} {
			if !s.isFolder() {
				continue
			}
			if err := s.v.ReadDirAhead(s.dir.Ino, cookie, diffPage); err != nil {
				return meta.Listing{}, err
			}
		}
		return listed.v.ReadDir(dfs.Cred{Checked: true}, listed.dir.Ino, cookie, diffPage, true)
	}
	for cookie, end := uint64(0), !listed.isFolder(); !end; {
		l, err := page(cookie)
		for i := 0; err == nil && i < len(l.Entries); i++ {
			cookie, err = l.Entries[i].Cookie, fn(&l.Entries[i])
		}
		if end = l.End; err != nil {
			return err
		}
	}
	return nil
}
