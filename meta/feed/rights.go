package feed

import (
	"cmp"

	"dfs"
	"dfs/internal/transfer/staging"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/object"
)

// This file decides what a reader sees of a folder. The user must have been able to list each folder of the path when the event
// happened, and must be able to today. So neither opening a folder shows the names that it once had, nor does an old cursor get
// round closing it.

const mayList = meta.MayRead | meta.MayExec

// sight is what a reader sees of a place.
type sight struct {
	grade grade
	path  string  // from the reader's folder. That of a folder ends with a slash, unless it is empty
	ino   dfs.Ino // of a vague sight: the folder to list again, which has the path
}

type grade uint8

const (
	unseen grade = iota // it is outside the reader's folder, or forbidden
	vague               // the reader learns only that something has changed below a folder
	seen
)

// sightOf returns what the reader sees of the names in a folder.
func (r *reader) sightOf(f *folder) sight {
	if f == nil {
		return sight{}
	}
	s, known := r.sights[f]
	if known {
		return s
	}
	if f.ino != r.Folder {
		s = r.sightAt(f.place, dfs.TypeDir, f.Long)
	} else if s = (sight{grade: seen}); !r.reached(f) {
		s.grade = vague
	}
	if s.grade == seen && !(f.Lets(&r.Cred, mayList) && r.listsToday(f.ino, 0)) {
		s = sight{}
	} else if s.grade == seen || f.ino == r.Folder {
		s.ino = f.ino
	}
	r.sights[f] = s
	return s
}

// sightAt returns what the reader sees of a name.
func (r *reader) sightAt(at place, typ uint32, long string) sight {
	s, part := r.sightOf(at.folder), at.name
	switch {
	case s.grade != seen:
		return s
	case part == "" || len(s.path)+len(part) >= dfs.PathMax:
		s.grade = vague
		return s
	case typ == dfs.TypeDir && part == object.UploadsName:
		return sight{}
	case r.Keys:
		var isKey bool
		if part, isKey = object.PartOf(part, typ, long); !isKey || staging.IsStaged(at.folder.ino, at.name) || len(s.path)+len(part) > object.KeyMax {
			return sight{}
		}
	case typ == dfs.TypeDir:
		part += "/"
	}
	return sight{grade: seen, path: s.path + part}
}

// reached reports whether the reader could get to a folder as it was: it lay within the reader's subvolume, and behind no
// folder that kept the user out then, and has stopped doing so. One that still does is no obstacle, since the reader is past it:
// the mount or the bucket may begin below it.
func (r *reader) reached(f *folder) bool {
	for ; f != nil; f = f.folder {
		if f.ino != r.Folder && !f.Lets(&r.Cred, meta.MayExec) && !r.isPast(f.ino) {
			return false
		}
		if f.ino == r.Within {
			return f.Subvolume
		}
	}
	return r.Within == 0
}

func (r *reader) isPast(ino dfs.Ino) bool {
	in := r.today(ino)
	return in != nil && (r.top == nil || r.isAbove(ino)) && !r.may(in, meta.MayExec)
}

// listsToday reports whether the user may list a folder where it is now. Of a removed one, only its rights at the time count.
func (r *reader) listsToday(ino dfs.Ino, depth int) bool {
	lists, known := r.lists[ino]
	if known || r.isRoot && r.Within == 0 {
		return lists || !known
	}
	if in := r.today(ino); in == nil {
		lists = true
	} else if lists = depth <= depthMax && r.may(in, mayList) && r.check(r.rows.Within(r.Within).Visible(in)); lists && ino != r.Folder && ino != dfs.RootIno {
		lists = r.isAbove(in.Parent) || r.listsToday(in.Parent, depth+1)
	}
	r.lists[ino] = lists
	return lists
}

// isAbove reports whether the reader's folder lies below another one today.
func (r *reader) isAbove(ino dfs.Ino) bool {
	if r.above == nil {
		r.above = map[dfs.Ino]bool{}
		for in := r.top; in != nil && in.Ino != dfs.RootIno && len(r.above) <= depthMax && !r.above[in.Parent]; in = r.today(in.Parent) {
			r.above[in.Parent] = true
		}
	}
	return r.above[ino]
}

// today returns an inode; nil if it has no name any more.
func (r *reader) today(ino dfs.Ino) *row.Inode {
	in, err := r.rows.InodeRow(ino)
	if !r.check(err) || in == nil || in.Nlink == 0 {
		return nil
	}
	return in
}

func (r *reader) may(in *row.Inode, mask uint32) bool { return r.check(r.rows.May(in, &r.Cred, mask)) }

// check reports whether there is no error. If the store has failed, the whole read will.
func (r *reader) check(err error) bool {
	r.failure = cmp.Or(r.failure, meta.FailureOf(err))
	return err == nil
}
