package rights

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// node is a file or a folder, of today or of a snapshot. A removed one keeps its last permissions and its last parent.
type node struct {
	perms
	name   string
	parent *node
	kids   map[string]*node // nil for a file
	data   string
	today  *node            // in a snapshot: what this is a copy of
	purged map[string]*node // in a snapshot: the files that a purge has taken, as they are today

	ino      uint64
	names    []string        // all that it has had
	shut     map[uint32]bool // of a removed one: the users that could not reach it at its removal
	laidOpen bool            // since then, one of them could reach its last place
	border   bool
	limit    int    // bytes of its quota; 0: none
	rule     string // of its trash: "1d", "off", or none
	trashed  []*entry
	family   *[]*node // a file or folder and the copies that restores have made of it, the oldest first
}

// entry is a node in the trash of its last folder.
type entry struct {
	*node
	by   uint32
	was  *node  // its area at the removal
	long string // its name with time and number, once it is known
}

func (n *node) isFolder() bool { return n.kids != nil }

func (n *node) path() string {
	if n.parent == nil {
		return "/"
	}
	return path.Join(n.parent.path(), n.name)
}

func (n *node) kidNames() []string { return slices.Sorted(maps.Keys(n.kids)) }

// all returns the node and all below it, folders before their contents.
func (n *node) all() []*node {
	list := []*node{n}
	for _, name := range n.kidNames() {
		list = append(list, n.kids[name].all()...)
	}
	return list
}

func (n *node) folders() []*node {
	return slices.DeleteFunc(n.all(), func(n *node) bool { return !n.isFolder() })
}

func (n *node) files() []*node { return slices.DeleteFunc(n.all(), (*node).isFolder) }

// find returns the node at a path below this one, or nil.
func (n *node) find(p string) *node {
	for name := range strings.SplitSeq(p, "/") {
		if n != nil && name != "" {
			n = n.kids[name]
		}
	}
	return n
}

func (n *node) within(top *node) bool { return n != nil && (n == top || n.parent.within(top)) }

// area returns the nearest folder with a border, or the root.
func (n *node) area() *node {
	if n.border || n.parent == nil {
		return n
	}
	return n.parent.area()
}

// reached reports whether a user can pass all folders above the node.
func (n *node) reached(u User) bool { return n.parent == nil || n.parent.open(u, pass) }

func (n *node) open(u User, want uint32) bool { return n.reached(u) && n.grants(u, want) }

// removable reports whether a user may take the node's name away.
func (n *node) removable(u User) bool {
	return n.parent.open(u, write|pass) && (n.parent.mode&unix.S_ISVTX == 0 || u.ID == 0 || u.ID == n.uid || u.ID == n.parent.uid)
}

func (n *node) add(name string, kid *node) {
	kid.parent, kid.name, kid.names, kid.shut = n, name, append(kid.names, name), nil
	n.kids[name] = kid
}

// copy returns a tree with the same names, bytes and permissions.
func (n *node) copy() *node {
	c := &node{perms: n.perms, data: n.data, today: n}
	if n.isFolder() {
		c.kids, c.purged = map[string]*node{}, map[string]*node{}
		for name, kid := range n.kids {
			c.add(name, kid.copy())
		}
	}
	return c
}

// keepsRemoved follows the nearest rule. The rule of a folder holds for that folder too.
func (n *node) keepsRemoved() bool {
	return n != nil && (n.rule == "1d" || n.rule == "" && n.parent.keepsRemoved())
}

// remove takes the name of a file or of an empty folder away. A folder whose trash has entries always goes to the trash.
func (n *node) remove(by User, toTrash bool) {
	n.shut, n.laidOpen = map[uint32]bool{}, false
	for _, u := range users {
		n.shut[u.ID] = !n.reached(u)
	}
	delete(n.parent.kids, n.name)
	if toTrash && n.keepsRemoved() || len(n.trashed) > 0 {
		n.parent.trashed = append(n.parent.trashed, &entry{node: n, by: by.ID, was: n.area()})
	}
}

// removeAll removes what `rm -r` could, and reports whether that was all.
func (n *node) removeAll(by User, toTrash bool) bool {
	if n.isFolder() && n.open(by, read) {
		for _, name := range n.kidNames() {
			n.kids[name].removeAll(by, toTrash)
		}
	}
	if len(n.kids) > 0 || !n.removable(by) {
		return false
	}
	n.remove(by, toTrash)
	return true
}

// trash returns the entries of the node's trash, and those of the removed folders in it.
func (n *node) trash() (all []*entry) {
	for _, e := range n.trashed {
		all = append(append(all, e), e.trash()...)
	}
	return all
}

// isNewest reports whether the entry is the last one of its name.
func (e *entry) isNewest() bool {
	later := e.parent.trashed[slices.Index(e.parent.trashed, e)+1:]
	return !slices.ContainsFunc(later, func(o *entry) bool { return o.name == e.name })
}

func (e *entry) shows(u User) bool { return u.ID == 0 || u.ID == e.uid || u.ID == e.by }

func (e *entry) drop() {
	e.parent.trashed = slices.DeleteFunc(e.parent.trashed, func(o *entry) bool { return o == e })
}

func (n *node) String() string {
	var b strings.Builder
	for _, k := range n.all() {
		fmt.Fprintf(&b, "  %s %v, %d bytes", k.path(), k.perms, len(k.data))
		if k.today != nil && k.isFolder() {
			fmt.Fprintf(&b, "; today %s %v, removed=%t", k.today.path(), k.today.perms, k.today.shut != nil)
		}
		if k.border {
			fmt.Fprintf(&b, ", border, limit %d", k.limit)
		}
		for _, e := range k.trash() {
			fmt.Fprintf(&b, "\n    trash: %s %v, inode %d, by %d", e.path(), e.perms, e.ino, e.by)
		}
		b.WriteByte('\n')
	}
	return b.String()
}
