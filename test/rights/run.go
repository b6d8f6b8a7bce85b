package rights

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// Cluster is a new cluster without a schedule of snapshots.
type Cluster struct {
	Mounts []string
	// Tool runs dfs for a user, and returns its exit code and all that it has printed. Root has an admin's certificate.
	Tool func(u User, args ...string) (out string, code int)
	// KillLeader kills the leader and starts it again. It does not wait for the next one.
	KillLeader func()
	Log        func(format string, args ...any)
	// Thorough reads all paths after each step. Else that happens after each round, and a step has a sample.
	Thorough bool
}

// Bounds of the model. A small tree makes steps meet each other, and checks cheap.
const (
	foldersMax   = 8
	filesMax     = 9
	depthMax     = 4
	snapshotsMax = 3
	trashMax     = 8
	triesMax     = 200 // random choices, until a step finds one that it can use
)

// world is the model, and the cluster that must agree with it.
type world struct {
	Cluster
	*rand.Rand
	tree       *node
	snapshots  []*snapshot
	userLimits map[uint32]int
	eachUser   int

	mount   string            // of this step
	serial  int               // makes names and bytes unique
	changed time.Time         // when the last step ended
	known   map[string]string // by path: what the last check expected
	feed    feed

	mu     sync.Mutex
	counts map[string]int // +checklocks:mu
}

// move is one step that has been chosen, and not made yet.
type move struct {
	text    string
	allowed bool // by the model
	make    func() error
}

// kind chooses a random move of one kind. It returns nil if its choice is of no use.
type kind struct {
	name   string
	choose func(w *world, u User) *move
}

var kinds = []kind{
	{"snapshot", (*world).snapshot}, {"snapshot of a folder", (*world).folderSnapshot},
	{"mkdir", (*world).mkdir}, {"write", (*world).write}, {"chmod", (*world).chmod}, {"close or open a folder", (*world).toggle},
	{"chown", (*world).chown}, {"chgrp", (*world).chgrp}, {"setfacl", (*world).setfacl},
	{"move a file", (*world).moveFile}, {"move a folder", (*world).moveFolder}, {"unlink", (*world).unlink},
	{"trash rule", (*world).trashRule}, {"restore from the trash", (*world).untrash}, {"free from the trash", (*world).free},
	{"quota", (*world).quota}, {"fill a quota", (*world).fill},
	{"clone", (*world).clone}, {"clone of the past", (*world).cloneOld}, {"remove", (*world).removeTree}, {"du", (*world).du},
	{"restore", (*world).restore}, {"purge", (*world).purge}, {"kill of the leader", (*world).kill},
}

// again has the kinds that a round has more than once, because the rights of the past depend on them.
var again = []kind{
	{"close or open a folder", (*world).toggle}, {"close or open a folder", (*world).toggle},
	{"move a folder", (*world).moveFolder}, {"unlink", (*world).unlink},
}

// Kinds returns the names of all kinds of steps.
func Kinds() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

// Run makes rounds of steps. A round has each kind of step, in a random order, until the model allows one of that kind.
// Run counts the steps that have succeeded under the names of their kinds, and also refusals and reads.
func Run(c Cluster, seed uint64, rounds int) (counts map[string]int, err error) {
	w := &world{Cluster: c, Rand: rand.New(rand.NewPCG(seed, 0)), userLimits: map[uint32]int{}, counts: map[string]int{}}
	w.tree = &node{perms: perms{mode: 0o777}, kids: map[string]*node{}, rule: "1d"}
	if err = w.run(rounds); err != nil {
		err = fmt.Errorf("seed %d: %w\n%s", seed, err, w.describe())
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counts, err
}

func (w *world) run(rounds int) error {
	if err := errors.Join(os.Chmod(w.Mounts[0], 0o777), w.admin("trash", "set", w.Mounts[0], "1d", "--all")); err != nil {
		return err
	}
	for range rounds {
		if err := w.beginEvents(); err != nil {
			return err
		}
		if err := w.grow(); err != nil {
			return err
		}
		deck := slices.Concat(kinds, again)
		planned := len(deck)
		rest := deck[1:] // a snapshot comes first, so that all steps change something that has a past
		w.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
		for i := 0; i < len(deck) && i < 2*planned; i++ {
			m := w.choose(deck[i], i >= planned || w.IntN(3) > 0)
			if m == nil || !m.allowed {
				deck = append(deck, deck[i])
			}
			if m == nil {
				continue
			}
			if err := errors.Join(w.make(deck[i], m), w.tidy()); err != nil {
				return err
			}
			if err := cmp.Or(w.check(w.Thorough), w.checkEvents()); err != nil {
				return fmt.Errorf("after %s: %w", m.text, err)
			}
		}
		if err := w.check(true); err != nil {
			return fmt.Errorf("after a round: %w", err)
		}
	}
	return w.admin("check")
}

// choose prefers a move that the model allows, or one that it refuses.
func (w *world) choose(k kind, allowed bool) (m *move) {
	w.mount = pick(w, w.Mounts)
	for range triesMax {
		if next := k.choose(w, pick(w, users)); next != nil {
			if m = next; m.allowed == allowed {
				break
			}
		}
	}
	return m
}

func (w *world) make(k kind, m *move) error {
	w.serial++
	w.Log("%s: %s (allowed: %t)", path.Base(w.mount), m.text, m.allowed)
	if err := m.make(); err != nil {
		return fmt.Errorf("%s: %w", m.text, err)
	}
	for _, n := range w.tree.all() {
		if n.ino == 0 {
			n.ino, n.today = w.inode(n.path()), nil
		}
	}
	w.noteListable()
	for _, s := range w.snapshots {
		s.noteOpened()
	}
	if m.allowed {
		w.count(k.name)
	} else {
		w.count("steps refused")
	}
	w.changed = time.Now()
	return nil
}

// grow thins the trash, and fills the tree.
func (w *world) grow() error {
	for len(w.trashSpots()) > trashMax {
		k := kind{"growth", (*world).free}
		m := w.choose(k, true)
		if m == nil {
			break
		}
		if err := errors.Join(w.make(k, m), w.check(false)); err != nil {
			return err
		}
	}
	for _, k := range []struct {
		kind
		lacks func() bool
	}{
		{kind{"growth", (*world).mkdir}, func() bool { return len(w.tree.folders()) < foldersMax-1 }},
		{kind{"growth", (*world).write}, func() bool { return len(w.tree.files()) < filesMax-2 }},
	} {
		for range filesMax {
			if m := w.choose(k.kind, true); m != nil && k.lacks() {
				if err := w.make(k.kind, m); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// tidy removes random snapshots while there are too many.
func (w *world) tidy() error {
	for len(w.snapshots) > snapshotsMax {
		i := w.IntN(snapshotsMax)
		s := w.snapshots[i]
		args := []string{"snapshot", "remove", s.name, "--yes"}
		if folder := s.top.today; folder != w.tree && folder.shut == nil {
			args = append(args, "--root", "--path", folder.path())
		} else if folder != w.tree {
			args = append(args, "--root", "--path", s.top.path())
		}
		w.Log("  %s", strings.Join(args, " "))
		if err := w.admin(args...); err != nil {
			return err
		}
		w.snapshots = slices.Delete(w.snapshots, i, i+1)
		w.changed = time.Now()
	}
	return nil
}

func (w *world) count(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts[what]++
}

func (w *world) describe() string {
	text := fmt.Sprintf("today, with the limits %v and %d for each user:\n%v", w.userLimits, w.eachUser, w.tree)
	for _, s := range w.snapshots {
		text += fmt.Sprintf("snapshot %s of %s:\n%v", s.name, s.top.path(), s.root)
	}
	return text
}

func (w *world) admin(args ...string) error {
	if out, code := w.Tool(root, args...); code != 0 {
		return fmt.Errorf("dfs %s: exit code %d: %s", strings.Join(args, " "), code, out)
	}
	return nil
}

// pick returns a random member, or the zero value if there is none.
func pick[T any](w *world, list []T) (one T) {
	if len(list) == 0 {
		return one
	}
	return list[w.IntN(len(list))]
}
