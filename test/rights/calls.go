package rights

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// refusals has the reasons for which the model refuses a step.
type refusals []error

func (r refusals) unless(ok bool, why ...error) refusals {
	if ok {
		return r
	}
	return append(r, why...)
}

// needs begins the refusals of a step with a check of rights.
func needs(right bool) refusals { return refusals{}.unless(right, unix.EACCES, unix.EPERM) }

// call is a move that a user makes by system calls. If the model allows it, then changes the model.
func call(u User, text string, why refusals, do func() error, then func()) *move {
	return &move{fmt.Sprintf("user %d: %s", u.ID, text), len(why) == 0, func() error {
		err := u.do(do)
		switch {
		case len(why) == 0 && err == nil:
			then()
		case len(why) == 0:
			return fmt.Errorf("the model allows it: %w", err)
		case !slices.ContainsFunc(why, func(e error) bool { return errors.Is(err, e) }):
			return errors.Join(fmt.Errorf("want one of %q", why), cmp.Or(err, errors.New("it has succeeded")))
		}
		return nil
	}}
}

// name returns one of a few names, so that paths are used again. No name is of a file and of a folder.
func (w *world) name(folder bool) string {
	if folder {
		return fmt.Sprint("d", w.IntN(4))
	}
	return fmt.Sprint("f", w.IntN(3))
}

func (w *world) bits(folder bool) uint32 {
	if folder {
		return pick(w, []uint32{0, pass, write | pass, read | pass, read | pass, 7, 7, 7})
	}
	return pick(w, []uint32{0, read, read, read | write})
}

func (w *world) mode(folder bool) uint32 {
	mode := w.bits(folder)<<3 | w.bits(folder)
	switch {
	case w.IntN(10) == 0:
		return mode | w.bits(folder)<<6
	case !folder:
		return mode | 0o600
	case w.IntN(6) == 0:
		return mode | 0o700 | unix.S_ISVTX
	}
	return mode | 0o700
}

// fits reports whether the model stays within its bounds if a folder gets a tree.
func (w *world) fits(folder, tree *node, isNew bool) bool {
	for _, n := range tree.folders() {
		if depth(folder)+1+depth(n)-depth(tree) > depthMax {
			return false
		}
	}
	return !isNew || len(w.tree.folders())+len(tree.folders()) <= foldersMax+2 && len(w.tree.files())+len(tree.files()) <= filesMax+2
}

func depth(n *node) int {
	if n.parent == nil {
		return 0
	}
	return depth(n.parent) + 1
}

func (w *world) mkdir(u User) *move {
	folder, name := pick(w, w.tree.folders()), w.name(true)
	n := &node{perms: perms{uid: u.ID, gid: u.ID, mode: w.mode(true)}, kids: map[string]*node{}}
	if folder.kids[name] != nil || !w.fits(folder, n, true) {
		return nil
	}
	at := path.Join(folder.path(), name)
	return call(u, fmt.Sprintf("mkdir -m %o %s", n.mode, at), needs(folder.open(u, write|pass)), func() error {
		return cmp.Or(unix.Mkdir(w.mount+at, 0o700), unix.Chmod(w.mount+at, n.mode))
	}, func() { folder.add(name, n) })
}

func (w *world) write(u User) *move { return w.writeBytes(u, 1+w.IntN(3000), false) }

// fill writes more than a quota has left.
func (w *world) fill(u User) *move { return w.writeBytes(u, 20_000, true) }

// writeBytes creates a file, or replaces its bytes. A quota cuts the write short, to the byte.
func (w *world) writeBytes(u User, size int, short bool) *move {
	folder, name := pick(w, w.tree.folders()), w.name(false)
	n, right := folder.kids[name], folder.open(u, write|pass)
	isNew, flags := n == nil, os.O_WRONLY|os.O_TRUNC
	if isNew {
		n, flags = &node{perms: perms{uid: u.ID, gid: u.ID, mode: w.mode(false)}}, os.O_WRONLY|os.O_CREATE
	} else {
		right = n.open(u, write)
	}
	at := path.Join(folder.path(), name)
	data := strings.Repeat(fmt.Sprint(w.serial, at, " "), size)[:size]
	before := n.data
	n.data = "" // the truncation comes first
	room := size - w.excess(charge{folder, n.uid, size})
	n.data = before
	if isNew && !w.fits(folder, n, true) || short != (room < size) {
		return nil
	}
	return call(u, fmt.Sprintf("write %d of %d bytes to %s, %v", room, size, at, n.perms), needs(right), func() error {
		f, err := os.OpenFile(w.mount+at, flags, 0o600)
		if err != nil {
			return err
		}
		written, err := f.WriteString(data)
		if written != room {
			err = errors.Join(fmt.Errorf("it has written %d bytes", written), err)
		} else if errors.Is(err, unix.EDQUOT) {
			err = nil
		}
		if isNew {
			err = cmp.Or(err, f.Chmod(os.FileMode(n.mode)))
		}
		return cmp.Or(err, f.Close())
	}, func() {
		n.data = data[:room]
		if isNew {
			folder.add(name, n)
		}
	})
}

// subject returns a random node but the root, and more often a folder.
func (w *world) subject() *node {
	return pick(w, slices.Concat(w.tree.all()[1:], w.tree.folders()[1:]))
}

// change gives a node other permissions, which its owner may do.
func (w *world) change(u User, n *node, verb string, to perms, why refusals, do func(at string) error) *move {
	why = append(why, needs(n.reached(u) && (u.ID == 0 || u.ID == n.uid))...)
	return call(u, fmt.Sprintf("%s %s from %v to %v", verb, n.path(), n.perms, to), why,
		func() error { return do(w.mount + n.path()) }, func() { n.perms = to })
}

func (w *world) setMode(u User, n *node, mode uint32) *move {
	to := n.perms
	to.mode = mode
	return w.change(u, n, "chmod", to, nil, func(at string) error { return unix.Chmod(at, mode) })
}

func (w *world) chmod(u User) *move {
	n := w.subject()
	if n == nil {
		return nil
	}
	return w.setMode(u, n, w.mode(n.isFolder()))
}

// toggle closes an open folder, or opens a closed one.
func (w *world) toggle(u User) *move {
	n := pick(w, w.tree.folders()[1:])
	if n == nil {
		return nil
	}
	if n.mode&pass == 0 {
		return w.setMode(u, n, 0o777)
	}
	return w.setMode(u, n, 0o700)
}

func (w *world) chown(u User) *move {
	n, owner := w.subject(), pick(w, users).ID
	if n == nil || n.uid == owner {
		return nil
	}
	to := n.perms
	to.uid = owner
	why := needs(u.ID == 0).unless(w.excess(charge{n.parent, n.uid, -len(n.data)}, charge{n.parent, owner, len(n.data)}) == 0, unix.EDQUOT)
	return w.change(u, n, "chown", to, why, func(at string) error { return unix.Chown(at, int(owner), -1) })
}

func (w *world) chgrp(u User) *move {
	n, group := w.subject(), pick(w, groups)
	if n == nil || n.gid == group {
		return nil
	}
	to := n.perms
	to.gid = group
	return w.change(u, n, "chgrp", to, needs(u.ID == 0 || u.in(group)), func(at string) error { return unix.Chown(at, -1, int(group)) })
}

func (w *world) setfacl(u User) *move {
	n := w.subject()
	if n == nil {
		return nil
	}
	to := n.perms
	to.acl = acl{id: pick(w, groups), named: w.bits(n.isFolder()), owns: w.bits(n.isFolder())}
	to.acl.isGroup = to.acl.id > 2000
	to.mode = to.mode&^0o70 | (to.acl.named|to.acl.owns)<<3
	return w.change(u, n, "setfacl", to, nil, func(at string) error { return unix.Setxattr(at, aclName, to.aclBytes(), 0) })
}

func (w *world) moveFile(u User) *move   { return w.rename(u, pick(w, w.tree.files())) }
func (w *world) moveFolder(u User) *move { return w.rename(u, pick(w, w.tree.folders()[1:])) }

func (w *world) rename(u User, n *node) *move {
	if n == nil {
		return nil
	}
	folder, name := pick(w, w.tree.folders()), w.name(n.isFolder())
	over := folder.kids[name]
	if folder.within(n) || over == n || over != nil && len(over.kids) > 0 || !w.fits(folder, n, false) {
		return nil
	}
	right := n.removable(u) && folder.open(u, write|pass) && (over == nil || over.removable(u)) &&
		(!n.isFolder() || folder == n.parent || n.grants(u, write))
	from, to := n.path(), path.Join(folder.path(), name)
	return call(u, fmt.Sprintf("rename %s %s", from, to), needs(right).unless(folder.area() == n.parent.area(), unix.EXDEV),
		func() error { return unix.Rename(w.mount+from, w.mount+to) }, func() {
			if over != nil {
				over.remove(u, true)
			}
			delete(n.parent.kids, n.name)
			folder.add(name, n)
		})
}

func removeName(at string, folder bool) error {
	if folder {
		return unix.Rmdir(at)
	}
	return unix.Unlink(at)
}

func (w *world) unlink(u User) *move {
	n := pick(w, w.tree.all()[1:])
	if n == nil || len(n.kids) > 0 {
		return nil
	}
	return call(u, "rm -d "+n.path(), needs(n.removable(u)),
		func() error { return removeName(w.mount+n.path(), n.isFolder()) }, func() { n.remove(u, true) })
}

func (w *world) trashSpots() []spot {
	return slices.DeleteFunc(w.spots(), func(s spot) bool { return s.entry == nil })
}

// takes returns why a user cannot take an entry out of the trash.
func takes(u User, s spot) refusals {
	folder := s.parent
	sticky := folder.mode&unix.S_ISVTX != 0 && u.ID != 0 && u.ID != s.uid && u.ID != folder.uid
	return needs(folder.grants(u, write|pass) && !sticky).unless(s.way(u) == yes, unix.EACCES, unix.ENOENT)
}

func (w *world) free(u User) *move {
	s := pick(w, w.trashSpots())
	if s.node == nil || len(s.trashed) > 0 {
		return nil
	}
	return call(u, "rm -d "+s.at, takes(u, s), func() error { return removeName(w.mount+s.at, s.isFolder()) }, s.entry.drop)
}

// untrash brings back a file, or a folder with an empty trash. Which names come back with other folders depends on the clock.
func (w *world) untrash(u User) *move {
	s := pick(w, w.trashSpots())
	if s.node == nil || len(s.trashed) > 0 || s.parent.shut != nil || s.parent.kids[s.name] != nil || !w.fits(s.parent, s.node, true) {
		return nil
	}
	why := takes(u, s).unless(w.excess(charges(s.node, s.parent, 1)...) == 0, unix.EDQUOT)
	back := func() {
		s.entry.drop()
		s.parent.add(s.name, s.node)
	}
	if s.entry.isNewest() && s.parent.open(u, read) && (s.isFolder() || w.IntN(2) == 0) {
		return w.tool(u, is(len(why) == 0), back, "trash", "restore", w.mount+s.path())
	}
	if s.isFolder() {
		return nil
	}
	why = why.unless(s.entry.was == s.area(), unix.EXDEV)
	return call(u, fmt.Sprintf("rename %s %s", s.at, s.path()), why, func() error { return unix.Rename(w.mount+s.at, w.mount+s.path()) }, back)
}
