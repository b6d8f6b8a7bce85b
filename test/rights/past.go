package rights

import (
	"path"
	"slices"
)

// snapshot is a copy of the whole tree. Users see only what is at or below top.
type snapshot struct {
	name      string
	root, top *node
}

func newSnapshot(name string, tree, folder *node) *snapshot {
	s := &snapshot{name: name, root: tree.copy()}
	s.top = s.root.find(folder.path())
	return s
}

// then returns what a folder of today was in the snapshot, or nil.
func (s *snapshot) then(folder *node) *node {
	for _, old := range s.top.folders() {
		if old.today == folder {
			return old
		}
	}
	return nil
}

// verdict says whether a user gets something. The manual leaves a few cases open.
type verdict int

const (
	no verdict = iota
	either
	yes
)

func is(allowed bool) verdict {
	if allowed {
		return yes
	}
	return no
}

// oldRight is the rule of the past. A user has a right to an old file if the file gave it then, and the user could reach
// it then. An old folder must give it today too, at today's place. Of a removed folder, the last permissions count.
func oldRight(u User, old *node, want uint32) verdict {
	then := is(old.open(u, want))
	if !old.isFolder() {
		return then
	}
	now := old.today
	place := is(now.reached(u))
	for n := now; n != nil && n.shut != nil; n = n.parent {
		if n.laidOpen || n.shut[u.ID] == n.reached(u) {
			place = either // the folders above its last place have changed since its removal
		}
	}
	return min(then, is(now.grants(u, want)), place, heirsRight(u, now, want))
}

// kin returns a file with its original and its restored copies.
func (n *node) kin() []*node {
	if n.family == nil {
		return []*node{n}
	}
	return *n.family
}

// noteOpened follows each step. The leader forgets the last place of a removed folder once that protects nothing.
func (s *snapshot) noteOpened() {
	for _, old := range s.top.folders() {
		for n := old.today; n != nil && n.shut != nil; n = n.parent {
			n.laidOpen = n.laidOpen || slices.ContainsFunc(users, func(u User) bool { return n.shut[u.ID] && n.reached(u) })
		}
	}
}

// inherit makes a restored file or folder the heir of the one that the snapshot had.
func (n *node) inherit(from *node) {
	if from.family == nil {
		from.family = &[]*node{from}
	}
	n.family = from.family
	*n.family = append(*n.family, n)
}

// heirsRight says whether the restored copies of a removed folder give a right.
func heirsRight(u User, folder *node, want uint32) verdict {
	right := yes
	if folder.shut == nil || folder.family == nil {
		return right
	}
	for _, heir := range (*folder.family)[slices.Index(*folder.family, folder)+1:] {
		switch {
		case heir.shut == nil && !heir.grants(u, want):
			right = no
		case !heir.open(u, want) || heir.shut[u.ID]: // the folders above it may be heirs too, and a removed heir may be freed
			right = min(right, either)
		}
	}
	return right
}

// spot is one path to a file or folder: of today, in a snapshot, or in the trash.
type spot struct {
	*node
	view  string
	at    string
	way   func(User) verdict // whether a user gets to the name
	entry *entry
}

// The views of a spot.
const (
	today      = "today"
	inSnapshot = "snapshot"
	inTrash    = "trash"
)

func (s spot) right(u User, want uint32) verdict {
	if s.view == inSnapshot {
		return min(s.way(u), oldRight(u, s.node, want))
	}
	return min(s.way(u), is(s.grants(u, want)))
}

// below returns the spot of a name in a folder.
func (s spot) below(name string, n *node) spot {
	return spot{node: n, view: s.view, at: path.Join(s.at, name), way: func(u User) verdict { return s.right(u, pass) }}
}

// tree returns the spot and all below it.
func (s spot) tree() []spot {
	list := []spot{s}
	for _, name := range s.kidNames() {
		list = append(list, s.below(name, s.kids[name]).tree()...)
	}
	return list
}

// trashTree returns the spot of a trash, or of a removed folder, and its entries. name gives the name that an entry shows.
func (s spot) trashTree(name func(folder string, e *entry) string) []spot {
	list := []spot{s}
	for _, e := range s.trashed {
		kid := s.below(name(s.at, e), e.node)
		kid.entry, kid.way = e, func(u User) verdict { return min(s.right(u, pass), is(e.shows(u))) }
		list = append(list, kid.trashTree(name)...)
	}
	return list
}
