package rights

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// refusal matches what the tool says if a right or room is missing.
var refusal = regexp.MustCompile(`(?i)permission denied|not permitted|may not|quota|not in the trash|no such file`)

// tool is a move that runs dfs. If it succeeds, then changes the model.
func (w *world) tool(u User, want verdict, then func(), args ...string) *move {
	text := strings.ReplaceAll(fmt.Sprintf("user %d: dfs %s", u.ID, strings.Join(args, " ")), w.mount, "")
	return &move{text, want == yes, func() error {
		out, code := w.Tool(u, args...)
		if code == 1 && strings.Contains(out, "no version is left at this path, but") { // a purge names reused paths, and has done its own
			code = 0
		}
		if code == 0 && want == no || code != 0 && (want == yes || !refusal.MatchString(out)) {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		if code == 0 {
			then()
		}
		return nil
	}}
}

func (w *world) snapshot(User) *move {
	name := fmt.Sprint("s", w.serial)
	return w.tool(root, yes, func() { w.snapshots = append(w.snapshots, newSnapshot(name, w.tree, w.tree)) }, "snapshot", "create", name)
}

// bordered returns a folder that may get a border, or nil. Too many borders would stop all moves.
func (w *world) bordered() *node {
	all := w.tree.folders()[1:]
	if have := slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return !n.border }); len(have) >= 2 {
		all = have
	}
	return pick(w, all)
}

func (w *world) folderSnapshot(User) *move {
	name, folder := fmt.Sprint("s", w.serial), w.bordered()
	if folder == nil || len(folder.kids) == 0 {
		return nil
	}
	return w.tool(root, yes, func() {
		folder.border = true
		w.snapshots = append(w.snapshots, newSnapshot(name, w.tree, folder))
	}, "snapshot", "create", name, "--path", w.mount+folder.path())
}

func (w *world) trashRule(User) *move {
	folder, rule := pick(w, w.tree.folders()[1:]), pick(w, [][]string{{"off"}, {"off"}, {"1d", "--all"}})
	if folder == nil {
		return nil
	}
	return w.tool(root, yes, func() { folder.rule = rule[0] }, append([]string{"trash", "set", w.mount + folder.path()}, rule...)...)
}

// quota sets a limit a little above the use, or removes it.
func (w *world) quota(u User) *move {
	limit := func(q quota) int { return q.sum(used(w.tree, 1)) + 1 + w.IntN(6000) }
	switch folder := w.bordered(); {
	case u.ID != 0 && w.userLimits[u.ID] > 0:
		return w.tool(root, yes, func() { delete(w.userLimits, u.ID) }, "quota", "remove", "--user", fmt.Sprint(u.ID))
	case u.ID != 0 && w.IntN(3) == 0:
		n := limit(userQuota(u.ID, 0))
		return w.tool(root, yes, func() { w.userLimits[u.ID] = n }, "quota", "set", "--user", fmt.Sprint(u.ID), strconv.Itoa(n))
	case u.ID != 0 && w.IntN(4) == 0:
		n := limit(userQuota(u.ID, 0)) + 5000
		return w.tool(root, yes, func() { w.eachUser = n }, "quota", "set", "--each-user", strconv.Itoa(n))
	case folder != nil:
		n := limit(folderQuota(folder))
		return w.tool(root, yes, func() { folder.border, folder.limit = true, n }, "quota", "set", w.mount+folder.path(), strconv.Itoa(n))
	}
	return nil
}

func (w *world) clone(u User) *move { return w.cloneOf(u, pick(w, w.todaySpots()[1:])) }

func (w *world) cloneOld(u User) *move {
	return w.cloneOf(u, pick(w, slices.DeleteFunc(w.spots(), func(s spot) bool { return s.view != inSnapshot })))
}

// cloneOf gives a user what `cp -a` would give, or nothing.
func (w *world) cloneOf(u User, source spot) *move {
	if source.node == nil {
		return nil
	}
	folder, name := pick(w, w.tree.folders()), w.name(source.isFolder())
	if folder.kids[name] != nil || !w.fits(folder, source.node, true) || !source.isFolder() && w.IntN(3) > 0 {
		return nil
	}
	want := is(folder.open(u, write|pass))
	if want == no && w.IntN(10) > 0 {
		return nil // the rights to the source matter more
	}
	for _, s := range source.tree() {
		want = min(want, s.right(u, read))
	}
	clone := source.copy()
	for _, n := range clone.all() {
		if u.ID != 0 {
			if n.uid = u.ID; !u.in(n.gid) {
				n.gid = u.ID
			}
		}
	}
	want = min(want, is(w.excess(charges(clone, folder, 1)...) == 0))
	return w.tool(u, want, func() { folder.add(name, clone) }, "clone", w.mount+source.at, path.Join(w.mount, folder.path(), name))
}

// removeTree expects what `rm -r` would remove, if the user may take the top's name away.
func (w *world) removeTree(u User) *move {
	n := pick(w, w.tree.folders()[1:])
	if n == nil || len(n.kids) == 0 || len(n.all()) > len(w.tree.all())/2 {
		return nil
	}
	whole := w.tree.copy().find(n.path()).removeAll(u, false)
	m := w.tool(u, is(n.removable(u) && whole), func() {}, "remove", w.mount+n.path(), "--yes", "--wait")
	run := m.make
	m.make = func() error {
		if n.removable(u) {
			n.removeAll(u, false)
		}
		return run()
	}
	return m
}

// du must count and name only what the user could list.
func (w *world) du(u User) *move {
	top := pick(w, w.tree.folders())
	if len(top.kids) == 0 || u.ID == 0 {
		return nil
	}
	type sum struct{ Bytes, Files int }
	want, whole := map[string]sum{}, true
	var count func(n *node) sum
	count = func(n *node) sum {
		s := sum{len(n.data), 1}
		if !n.isFolder() {
			return s
		}
		if n.open(u, read) {
			for _, kid := range n.kids {
				k := count(kid)
				s = sum{s.Bytes + k.Bytes, s.Files + k.Files}
			}
			want[path.Join(w.mount, n.path())] = s
		} else {
			whole = false
		}
		return s
	}
	count(top)
	return &move{fmt.Sprintf("user %d: dfs du %s", u.ID, top.path()), len(want) > 0, func() error {
		out, code := w.Tool(u, "du", path.Join(w.mount, top.path()), "--depth", "9", "-o", "json")
		var answer struct {
			Folders []struct {
				Path string
				sum
			}
		}
		_ = json.NewDecoder(strings.NewReader(out)).Decode(&answer) // a refusal has no folders
		got := map[string]sum{}
		for _, f := range answer.Folders {
			// A closed folder may have a line, if the user can list its name.
			n := w.tree.find(strings.TrimPrefix(f.Path, w.mount))
			if n == nil || n.open(u, read) || f.sum != (sum{0, 1}) || n != top && !n.parent.open(u, read) {
				got[f.Path] = f.sum
			}
		}
		if !maps.Equal(got, want) || whole != (code == 0) {
			return fmt.Errorf("exit code %d, want %v, and all readable: %t: %s", code, want, whole, out)
		}
		return nil
	}}
}

var undoSnapshot = regexp.MustCompile(`stays in snapshot (\S+)(?: of (\S+))? until`)

// restore makes a path as in a snapshot, or changes nothing if a quota has no room.
func (w *world) restore(User) *move {
	s := pick(w, w.snapshots)
	old := pick(w, slices.Concat(s.top.folders(), s.top.all()))
	at := old.path()
	folder, now := w.tree.find(path.Dir(at)), w.tree.find(at)
	if folder == nil || now != nil && (same(now, old) || w.purgeIsInTheWay(now, old)) || now == nil && !w.fits(folder, old, true) {
		return nil
	}
	var change []charge
	if now != nil {
		change = used(now, -1)
	}
	for _, f := range old.folders() {
		for name := range f.purged {
			if stays := w.tree.find(path.Join(f.path(), name)); stays != nil {
				change = append(change, used(stays, 1)...)
			}
		}
	}
	for _, f := range old.files() {
		above := f.parent
		for w.tree.find(above.path()) == nil {
			above = above.parent
		}
		change = append(change, charge{w.tree.find(above.path()), f.uid, len(f.data)})
	}
	fits := w.excess(change...) == 0
	return &move{fmt.Sprintf("dfs snapshot restore %s --at %s", at, s.name), fits, func() error {
		out, code := w.Tool(root, "snapshot", "restore", w.mount+at, "--at", s.name, "--yes", "--allow-new-readers")
		undo := undoSnapshot.FindStringSubmatch(out)
		// A restore that only brings a removed path back may need no snapshot of the present.
		if fits != (code == 0) || fits != (undo != nil) && (now != nil || !fits) || !fits && !strings.Contains(out, "quota") {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		if undo != nil {
			w.snapshots = append(w.snapshots, newSnapshot(undo[1], w.tree, w.tree.find(undo[2])))
		}
		if fits {
			w.bringBack(folder, now, old)
		}
		return nil
	}}
}

// purgeIsInTheWay reports whether a restore may refuse, or end in part, because a file stays whose old version was purged. That has
// another path today, or the old permissions of a folder could open it. The model knows neither outcome.
func (w *world) purgeIsInTheWay(now, old *node) bool {
	for _, f := range old.folders() {
		for name, purged := range f.purged {
			at := path.Join(f.path(), name)
			if slices.ContainsFunc(now.files(), func(n *node) bool { return n.path() != at && slices.Contains(purged.kin(), n) }) {
				return true
			}
			for above := f; w.tree.find(at) != nil && above.within(old); above = above.parent {
				if w.tree.find(above.path()).perms != above.perms {
					return true
				}
			}
		}
	}
	return false
}

// same reports whether a restore has nothing to do.
func same(now, old *node) bool {
	kids := maps.Clone(now.kids)
	maps.DeleteFunc(kids, func(name string, _ *node) bool { return old.purged[name] != nil })
	return now.perms == old.perms && now.data == old.data && maps.EqualFunc(kids, old.kids, same)
}

// bringBack keeps today's folders, and replaces files. A file with equal bytes and permissions may stay.
func (w *world) bringBack(folder, now, old *node) {
	if now != nil && !now.isFolder() && (!same(now, old) || now.ino != w.inode(now.path())) {
		now.remove(root, true)
		now = nil
	}
	if now == nil {
		folder.add(old.name, old.copy())
		for _, heir := range folder.kids[old.name].all() {
			was := heir.today.today
			heir.inherit(was)
			heir.border, heir.limit, heir.rule = was.limit > 0, was.limit, was.rule
		}
		return
	}
	for _, name := range now.kidNames() {
		if old.kids[name] == nil && old.purged[name] == nil {
			now.kids[name].removeAll(root, true)
		}
	}
	for _, name := range old.kidNames() {
		w.bringBack(now, now.kids[name], old.kids[name])
	}
	if now.isFolder() && now.family == nil && old.today.shut != nil { // it stands in for a removed folder
		now.inherit(old.today)
	}
	now.perms = old.perms
}

// purge must take each file that a snapshot or the trash has at the path, or in today's folder of that path.
// It may take other files that have had this name, with their originals and restored copies, and no others.
func (w *world) purge(User) *move {
	target := pick(w, pick(w, w.snapshots).top.files())
	if target == nil {
		return nil
	}
	at, name := target.path(), target.name
	return w.tool(root, yes, func() {
		folder, must := w.tree.find(path.Dir(at)), map[*node]bool{}
		spots := slices.DeleteFunc(w.spots(), func(s spot) bool { return s.view == today || s.isFolder() })
		file := func(s spot) *node {
			if s.view == inSnapshot {
				return s.today
			}
			return s.node
		}
		for _, s := range spots {
			if s.path() == at || s.name == name && folder != nil && (s.parent == folder || s.parent.today == folder) {
				must[file(s)] = true
			}
		}
		for _, s := range w.snapshots {
			if old := s.root.find(at); old.within(s.top) {
				must[old.today] = true
			}
		}
		hadName := func(n *node) bool { return slices.Contains(n.names, name) }
		w.forget(must, slices.DeleteFunc(spots, func(s spot) bool { return !slices.ContainsFunc(file(s).kin(), hadName) }))
	}, "purge", "--root", at, "--yes", "--other-paths")
}

// forget takes files out of the model's history: those that it must, and of the doubtful ones those that are gone.
func (w *world) forget(gone map[*node]bool, doubtful []spot) {
	if doubtful = slices.DeleteFunc(doubtful, func(s spot) bool { return gone[s.today] || gone[s.node] }); len(doubtful) > 0 {
		time.Sleep(cacheTime)
	}
	for _, s := range doubtful {
		data, err := readFile(w.mount + s.at)
		if s.entry != nil && err != nil { // an older entry gets the plain name when the newer ones are gone
			data, err = readFile(path.Join(w.mount, path.Dir(s.at), s.name))
		}
		if lacks := err != nil || data != s.data; lacks && s.entry != nil {
			gone[s.node] = true
		} else if lacks {
			gone[s.today] = true
		}
	}
	for _, s := range w.snapshots {
		for _, old := range s.root.files() {
			if gone[old.today] {
				delete(old.parent.kids, old.name)
				old.parent.purged[old.name] = old.today
			}
		}
	}
	for _, f := range w.tree.folders() {
		for _, e := range f.trash() {
			if gone[e.node] {
				e.drop()
			}
		}
	}
}

// kill kills the leader while the mount may have changes that it has not sent.
func (w *world) kill(u User) *move {
	m := w.write(u)
	if m == nil || !m.allowed {
		return nil
	}
	return &move{m.text + ", and kill the leader", m.allowed, func() error {
		defer w.KillLeader()
		return m.make()
	}}
}
