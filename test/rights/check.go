package rights

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
)

// cacheTime is how long a kernel may keep names and attributes of the history, with a margin for its clock.
const cacheTime = 1100 * time.Millisecond

// spots returns each path that leads to a file or folder.
func (w *world) spots() (all []spot) {
	shown := func(folder string, e *entry) string {
		if e.isNewest() {
			return e.name
		}
		if e.long == "" {
			names, _ := list(w.Mounts[0] + folder) // the check reports the error
			if i := slices.IndexFunc(names, func(n string) bool { return strings.HasSuffix(n, fmt.Sprint("~", e.ino)) }); i >= 0 {
				e.long = names[i]
			}
		}
		if e.long == "" {
			return fmt.Sprint(e.name, "~TIME~", e.ino)
		}
		return e.long
	}
	for _, s := range w.todaySpots() {
		all = append(all, s)
		if !s.isFolder() {
			continue
		}
		for _, snap := range w.snapshots {
			if old := snap.then(s.node); old != nil {
				top := s.below(path.Join(dfs.SnapshotsLongName, snap.name), old)
				top.view = inSnapshot
				all = append(all, top.tree()...)
			}
		}
		trash := s.below(dfs.TrashLongName, s.node)
		trash.view = inTrash
		all = append(all, trash.trashTree(shown)...)
	}
	return all
}

func (w *world) todaySpots() []spot {
	return spot{node: w.tree, view: today, at: "/", way: func(User) verdict { return yes }}.tree()
}

// sampleOneIn is the share of unchanged spots that a mount reads after a step.
const sampleOneIn = 16

// check reads on each mount the spots for which the last step has changed what any user gets, and all or some of the others.
func (w *world) check(all bool) error {
	before := w.known
	w.known = map[string]string{}
	long := map[string]bool{} // an entry keeps its long name when it becomes the newest
	for _, s := range w.spots() {
		w.known[s.at] = s.expectation()
		if s.entry != nil && s.entry.long != "" {
			long[path.Join(path.Dir(s.at), s.entry.long)] = true
		}
	}
	var gone []string
	for at := range before {
		if _, has := w.known[at]; !has && !long[at] && w.known[path.Dir(at)] != "" {
			gone = append(gone, at)
		}
	}
	for i, mount := range w.Mounts {
		skip := func(s spot) bool {
			chance := crc32.ChecksumIEEE(fmt.Append(nil, s.at, i, w.serial))
			return !all && s.expectation() == before[s.at] && chance%sampleOneIn != 0
		}
		// The files of today must be right at once. The history gets a second try, after the kernel's cache has expired.
		began := time.Now()
		err := w.readTogether(mount, slices.DeleteFunc(w.spots(), skip), gone)
		if err != nil && !errors.Is(err, errToday) && began.Sub(w.changed) < cacheTime {
			w.count("waits for the kernel's cache")
			w.Log("  cached: %v", err)
			time.Sleep(time.Until(w.changed.Add(cacheTime)))
			err = w.readTogether(mount, slices.DeleteFunc(w.spots(), skip), gone)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// expectation differs whenever a check of the spot expects something else.
func (s spot) expectation() string {
	text := fmt.Sprint(s.perms, s.data, s.ino)
	for _, u := range users {
		text += fmt.Sprint(s.right(u, read), s.right(u, pass), s.listing(u))
	}
	return text
}

// readTogether lets all users read at once, so that each finds the names of the others in the kernel's cache.
func (w *world) readTogether(mount string, spots []spot, gone []string) error {
	wrong := make([]error, len(users))
	var wg sync.WaitGroup
	for i, u := range users {
		wg.Go(func() { wrong[i] = u.do(func() error { return w.readAll(u, mount, spots) }) })
	}
	wg.Wait()
	for _, at := range gone {
		if err := unix.Lstat(mount+at, &unix.Stat_t{}); !errors.Is(err, unix.ENOENT) {
			wrong = append(wrong, errors.Join(fmt.Errorf("%s%s is not gone", path.Base(mount), at), err))
		}
	}
	return errors.Join(wrong...)
}

var errToday = errors.New("among the files of today")

// readAll returns what is wrong with the spots of today, else the first fault in the history.
func (w *world) readAll(u User, mount string, spots []spot) (first error) {
	for _, s := range spots {
		err := w.readOne(u, mount, s)
		if err == nil && u.ID == 0 {
			err = w.inspect(mount, s)
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("user %d, %s%s: %w", u.ID, path.Base(mount), s.at, err)
		if s.view == today {
			return fmt.Errorf("%w: %w", errToday, err)
		}
		if first == nil {
			first = err
		}
	}
	if first == nil && u.ID == 0 {
		return w.listSnapshots(mount)
	}
	return first
}

func (w *world) readOne(u User, mount string, s spot) error {
	var got, want string
	var err error
	if s.isFolder() {
		var names []string
		names, err = list(mount + s.at)
		got, want = strings.Join(names, " "), strings.Join(s.listing(u), " ")
	} else {
		got, err = readFile(mount + s.at)
		want = s.data
	}
	right := s.right(u, read)
	refused := errors.Is(err, unix.EACCES) || s.view == inTrash && errors.Is(err, unix.ENOENT)
	switch {
	case err == nil && right == no:
		return fmt.Errorf("the model forbids it, and the user has read %.40q", got)
	case err == nil && got != want:
		return fmt.Errorf("it has %.80q (%d bytes), want %.80q (%d bytes)", got, len(got), want, len(want))
	case err != nil && right == yes:
		return fmt.Errorf("the model allows it: %w", err)
	case err != nil && !refused:
		return fmt.Errorf("no refusal: %w", err)
	case u.ID == 0:
	case right == either:
		w.count("reads that the manual leaves open")
	case err == nil:
		w.count("reads allowed: " + s.view)
	default:
		w.count("reads refused: " + s.view)
		if s.view == inSnapshot && s.open(u, read) && s.isFolder() && !s.today.grants(u, read) {
			w.count("reads refused: closed since")
		}
	}
	return nil
}

// listing returns the names that a user sees in a folder.
func (s spot) listing(u User) (names []string) {
	if s.view != inTrash {
		return s.kidNames()
	}
	for _, e := range s.trashed {
		if e.shows(u) && e.isNewest() {
			names = append(names, e.name)
		} else if e.shows(u) {
			names = append(names, e.long)
		}
	}
	slices.Sort(names)
	return names
}

// inspect compares the owner, the mode and the ACL. A backup needs those of then.
func (w *world) inspect(mount string, s spot) error {
	if s.view == inTrash && s.entry == nil {
		return nil
	}
	var st unix.Stat_t
	if err := unix.Lstat(mount+s.at, &st); err != nil {
		return err
	}
	value := make([]byte, 100)
	n, err := unix.Lgetxattr(mount+s.at, aclName, value)
	if err != nil && !errors.Is(err, unix.ENODATA) {
		return err
	}
	if got := (perms{st.Uid, st.Gid, st.Mode & 0o7777, s.acl}); got != s.perms || !bytes.Equal(value[:max(n, 0)], s.aclBytes()) {
		return fmt.Errorf("it has %v with the ACL %x, want %v with %x", got, value[:max(n, 0)], s.perms, s.aclBytes())
	}
	return nil
}

// listSnapshots requires that each folder shows the snapshots that have it, and no others.
func (w *world) listSnapshots(mount string) error {
	for _, f := range w.tree.folders() {
		var want []string
		for _, s := range w.snapshots {
			if s.then(f) != nil {
				want = append(want, s.name)
			}
		}
		slices.Sort(want)
		got, err := list(path.Join(mount, f.path(), dfs.SnapshotsLongName))
		// A clone that has failed removes its snapshot a moment later.
		got = slices.DeleteFunc(got, func(name string) bool { return strings.HasPrefix(name, "dfs-clone-") })
		if err != nil || !slices.Equal(got, want) {
			return errors.Join(err, fmt.Errorf("%s has the snapshots %q, want %q", f.path(), got, want))
		}
	}
	return nil
}

func readFile(name string) (string, error) {
	data, err := os.ReadFile(name)
	return string(data), err
}

func list(folder string) (names []string, err error) {
	entries, err := os.ReadDir(folder)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// inode returns the number of a file of today, or 0.
func (w *world) inode(at string) uint64 {
	var st unix.Stat_t
	_ = unix.Lstat(w.mount+at, &st) // the check reports a missing file
	return st.Ino
}
