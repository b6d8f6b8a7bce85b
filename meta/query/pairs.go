package query

import (
	"cmp"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta"
)

// Pairs matches the files of two views one to one, during one walk. Unchanged takes a copy for its original, so it cannot
// tell two equal files from two names of one file. The zero value is ready for use.
type Pairs struct {
	nowOf, oldOf map[dfs.Ino]dfs.Ino // only files with several names
	guide        Guide               // nil: the walk meets all names
}

// Match reports whether the file at an Unchanged name can stand for the old one, and if so pairs them.
func (p *Pairs) Match(from, to meta.View, old, now *dfs.Attr) (bool, error) {
	if old.IsDir() {
		return true, nil
	}
	if cmp.Or(p.nowOf[old.Ino], now.Ino) != now.Ino || cmp.Or(p.oldOf[now.Ino], old.Ino) != old.Ino {
		return false, nil
	}
	if old.Ino != now.Ino {
		if taken, err := pairsWithItself(from, to, old, now); taken || err != nil {
			return false, err
		}
		if p.guide != nil && old.Nlink > 1 { // the result depends on its other names, which the guide may pass over
			if is, err := to.InodeRow(old.Ino); is != nil || err != nil {
				return false, cmp.Or(err, errUnguided)
			}
		}
	}
	if old.Nlink > 1 || now.Nlink > 1 {
		if p.nowOf == nil {
			p.nowOf, p.oldOf = map[dfs.Ino]dfs.Ino{}, map[dfs.Ino]dfs.Ino{}
		}
		p.nowOf[old.Ino], p.oldOf[now.Ino] = now.Ino, old.Ino
	}
	return true, nil
}

// pairsWithItself reports whether one of two files has hard links and is in both views. It goes before any copy, whichever
// the walk meets first, because it may have further names outside the walk.
func pairsWithItself(from, to meta.View, old, now *dfs.Attr) (bool, error) {
	was, err := from.InodeRow(now.Ino)
	if was != nil && was.Nlink > 0 && max(was.Nlink, now.Nlink) > 1 {
		return true, nil
	}
	if err != nil || old.Nlink == 1 {
		return false, err
	}
	is, err := to.InodeRow(old.Ino)
	if is == nil || is.Area != now.Area || access.MayChange(&is.Attr, access.Alters) != nil { // it cannot get this name
		return false, err
	}
	return StillThere(to, from, old.Ino)
}
