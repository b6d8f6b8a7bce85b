package delta

import (
	"cmp"
	"errors"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// This file leads from an inode to its names.

// ErrTooLarge says that the hard links or moves of a delta cannot be followed within the memory for hints.
var ErrTooLarge = errors.New("too many files have changed that do not know their names: compare newer snapshots")

// named is a name in a folder.
type named struct {
	row.Backlink
	name string
}

// namesAt reads one row of names.
func namesAt(v meta.View, at row.Backlink) ([]row.Dentry, error) {
	return v.NamesAt(at.Folder, at.Hash)
}

// eachName calls fn for all names of a folder, until it fails.
func eachName(v meta.View, folder dfs.Ino, fn func(named, row.Dentry) error) error {
	return v.Rows.Scan(row.Key1(row.KindDentry, uint64(folder)), row.After(row.KindDentry, uint64(folder)), func(k, b []byte) (bool, error) {
		list, err := row.DecodeDentries(b)
		for i := 0; err == nil && i < len(list); i++ {
			err = fn(named{row.Backlink{Folder: folder, Hash: row.Number(k, 1)}, list[i].Name}, list[i])
		}
		return true, err
	})
}

// backlinksOf returns the names that an inode knows of, and that do lead to it.
func backlinksOf(v meta.View, in *row.Inode) (names []named, err error) {
	for _, at := range in.Backlinks {
		list, err := namesAt(v, at)
		if err != nil {
			return nil, err
		}
		for _, e := range list {
			if e.Ino == in.Ino {
				names = append(names, named{at, e.Name})
			}
		}
	}
	return names, nil
}

// version is an inode in one snapshot.
type version struct {
	snapshot uint64
	ino      dfs.Ino
}

// nameOfFolder returns no name for the root, and for the top of a tree that a job holds.
func (p *Pair) nameOfFolder(v meta.View, in *row.Inode) (named, error) {
	names, err := backlinksOf(v, in)
	if len(names) > 0 {
		return names[0], nil
	}
	if err != nil || in.Ino == dfs.RootIno {
		return named{}, err
	}
	parent := version{v.SnapshotNumber, in.Parent}
	if p.subfolders[parent] == nil {
		if p.listed > hintsMax {
			clear(p.subfolders)
			p.listed = 0
		}
		all := map[dfs.Ino]named{}
		err := eachName(v, in.Parent, func(n named, e row.Dentry) error {
			if e.Mode == dfs.TypeDir {
				all[e.Ino] = n
			}
			return p.stop()
		})
		if err != nil {
			return named{}, err
		}
		p.subfolders[parent], p.listed = all, p.listed+len(all)+1
	}
	return p.subfolders[parent][in.Ino], nil
}

// namesOf returns all names that an inode has below the top, and perhaps others. It must be a folder, or have several names, or differ
// from its version in the other snapshot.
func (p *Pair) namesOf(now, v meta.View, in *row.Inode) ([]named, error) {
	if in.IsDir() {
		at, err := p.nameOfFolder(v, in)
		if at.name == "" {
			return nil, err
		}
		return []named{at}, nil
	}
	names, err := backlinksOf(v, in)
	if err == nil && len(names) < int(in.Nlink) {
		if p.unhinted[v.SnapshotNumber] == nil {
			p.unhinted[v.SnapshotNumber], err = p.findUnhinted(now.At(v.SnapshotNumber), now.At(p.From+p.To-v.SnapshotNumber))
		}
		names = append(names, p.unhinted[v.SnapshotNumber][in.Ino]...)
	}
	slices.SortFunc(names, func(a, b named) int { return cmp.Or(cmp.Compare(a.Folder, b.Folder), cmp.Compare(a.name, b.name)) })
	return slices.Compact(names), err
}

// findUnhinted walks a tree for the names that namesOf may need, and that their files do not know.
func (p *Pair) findUnhinted(v, other meta.View) (map[dfs.Ino][]named, error) {
	found, count := map[dfs.Ino][]named{}, 0
	for todo := []dfs.Ino{p.Top}; len(todo) > 0; {
		folder := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		err := eachName(v, folder, func(n named, e row.Dentry) error {
			in, err := v.InodeRow(e.Ino)
			if in != nil && in.IsDir() {
				todo = append(todo, in.Ino)
			}
			if in == nil || in.IsDir() || slices.Contains(in.Backlinks, n.Backlink) {
				return cmp.Or(err, p.stop())
			}
			twin, err := other.InodeRow(e.Ino)
			if twin == nil || in.Nlink == 1 && in.Change == twin.Change {
				return cmp.Or(err, p.stop())
			}
			if found[in.Ino], count = append(found[in.Ino], n), count+1; count > hintsMax {
				return ErrTooLarge
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}
