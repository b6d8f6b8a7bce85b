package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/input"
	"dfs/meta/leftout"
	"dfs/proto/adminpb"
)

// Bounds of a restore from the trash.
const (
	removalGap  = 2 * time.Second  // a pause of this length ends a removal
	treeGap     = 10 * time.Second // within a removed folder: rm -r may have waited for a new leader
	untrashPage = 20               // inodes in one question, which is the name of an extended attribute
	namesShown  = 20
)

func newTrashRestore(g *verbs) *cobra.Command {
	var since string
	var yes, dryRun bool
	u := &untrashing{g: g}
	cmd := &cobra.Command{
		Use:   "restore PATH",
		Short: "Put a removed file or folder back",
		Long: `Puts a removed file or folder back, with its owner, mode and inode number. PATH is the
name that it had. For a folder that exists, the command undoes the last removal below it.

A removal is the names that one user has removed without a pause of 2 seconds, or of
10 within a removed folder. Older names stay in the trash, and so do spent journals and locks.

The command overwrites nothing. If a part of the removal cannot come back, it restores the
rest, names that part, and fails.`,
		Example: `  dfs trash restore /mnt/dfs/site/notes.txt
  dfs trash restore /mnt/dfs/site --since 10m --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			defer g.paths.close()
			ctx := cmd.Context()
			u.wide = u.all || since != ""
			if err := u.plan(ctx, args[0], since); err != nil {
				return err
			}
			if err := u.checkReaders(); err != nil {
				return err
			}
			if u.say(cmd, dryRun); dryRun {
				return u.leftOut()
			}
			// Scripts need no --yes, because the command overwrites nothing.
			if _, noTerminal := unix.IoctlGetTermios(int(os.Stdin.Fd()), unix.TCGETS); noTerminal == nil && len(u.names) > 1 {
				if err := command.Confirm(cmd, yes); err != nil {
					return err
				}
			}
			err := u.putAll(ctx, args[0], since)
			if err == nil || u.sum.Restored > 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "restored %s\n", command.Count(int(u.sum.Restored), "name"))
			}
			if u.sum.Weaker > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s came back with less redundancy than the folder above has today: see 'dfs policy apply'\n", command.Count(int(u.sum.Weaker), "name"))
			}
			if err == nil && u.sum.Refused > 0 {
				err = fmt.Errorf("%s stayed in the trash: %w", command.Count(int(u.sum.Refused), "name"), dfs.Errno(u.sum.Errno))
			}
			return errors.Join(err, u.leftOut())
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "bring back all removals below a folder since this time or snapshot")
	cmd.Flags().BoolVar(&u.all, "all", false, "bring back each missing name below a folder, also journals and locks")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only list what would come back")
	newReadersFlag(cmd, &u.newReaders)
	return cmd
}

// untrashing restores from the trash, through a mount.
type untrashing struct {
	g       *verbs
	all     bool
	steps   []step
	names   []string              // that come back
	stay    int                   // missing names that do not
	left    map[obstacle][]string // what belongs to the removal, and cannot come back
	gaps    trashGaps
	warning string
	sum     adminpb.UntrashReply

	newReaders bool
	wide       bool          // more than one removal comes back
	more       bool          // another round has to follow
	unseen     bool          // a trash on the way to the path has entries that the user may not see
	again      bool          // this is such a round
	earlier    []string      // where the trash has folders of the path itself
	skipped    leftout.Names // temporary files of the removal
}

// step brings entries of one trash back into a folder.
type step struct {
	folder  string
	from    string // a removed folder that had the same path; empty: the folder's own trash
	entries []*removed
}

// removed is an entry of the trash.
type removed struct {
	*adminpb.Trashed
	name      string // that it had
	at        time.Time
	temporary bool // a program has made and removed it for its own use
	doubtful  bool // temporary is a guess, and the file may have data that a database needs
	inTree    bool // its folder was removed too
	chosen    bool
	obstacle  obstacle // it cannot come back
	closed    bool     // the user may not list what is below it
	below     []*removed
}

func (e *removed) isDir() bool { return e.Mode&dfs.TypeMask == dfs.TypeDir }

// olderName matches what the trash adds to the name of an entry that is not the newest.
var olderName = regexp.MustCompile(`~\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ~\d+$`)

// entries lists the trash of a folder or of a removed one, the newest first. The caller looks for one name, or for all.
func (u *untrashing) entries(ctx context.Context, folder, name string) (list []*removed, err error) {
	first, err := u.g.eachTrashed(ctx, folder, func(t *adminpb.Trashed) error {
		e := &removed{Trashed: t, name: string(t.Was), at: time.Unix(t.Removed, int64(t.RemovedNanos))}
		if e.name == "" { // the masters are of an older version
			e.name = olderName.ReplaceAllString(string(t.Name), "")
		}
		list = append(list, e)
		return nil
	})
	u.gaps.noteRemovals(folder, first, name)
	slices.SortStableFunc(list, func(a, b *removed) int { return b.at.Compare(a.at) })
	return list, err
}

// missing lists the newest entry of each name that a folder lacks, with all below it. from is as in step.
// A removed folder that has been made again gets a step of its own.
func (u *untrashing) missing(ctx context.Context, folder, from string) ([]*removed, error) {
	list, err := u.entries(ctx, cmp.Or(from, folder), "")
	newest, older, trash := map[string]*removed{}, map[string][]*removed{}, cmp.Or(from, u.g.paths.trashIn(folder))
	var unseen []*removed
	for _, e := range list {
		if later := newest[e.name]; e.name == "" {
			e.obstacle, unseen = ofOthers, append(unseen, e)
		} else if later == nil {
			newest[e.name] = e
		} else if e.isDir() && u.wide {
			older[e.name] = append(older[e.name], e)
		} else if born := time.Unix(0, later.BornNanos); later.mayBeTemporary() && born.After(e.at) && later.at.Sub(born) < removalGap {
			later.temporary, later.doubtful = true, later.Size > 0 && journalName.MatchString(e.name) // it comes and goes
		}
	}
	list = unseen
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		e, path := newest[name], filepath.Join(folder, name)
		entry := filepath.Join(trash, string(e.Name))
		var now unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, u.g.paths.near(path), unix.AT_SYMLINK_NOFOLLOW, unix.STATX_TYPE|unix.STATX_BTIME, &now) == nil {
			// A file that is older than the removal has replaced the entry, as when an editor saves. That is no loss.
			replaced := from == "" && now.Mask&unix.STATX_BTIME != 0 && !time.Unix(now.Btime.Sec, int64(now.Btime.Nsec)).After(e.at)
			isDir, folders := now.Mode&unix.S_IFMT == unix.S_IFDIR, older[name]
			if e.isDir() {
				folders = append([]*removed{e}, folders...)
			} else if !replaced && !u.all && !u.again {
				list = append(list, displaced(e)...)
			}
			if !isDir {
				list = append(list, displaced(folders...)...)
				continue
			}
			for _, old := range folders {
				entry := filepath.Join(trash, string(old.Name))
				err = cmp.Or(err, u.fill(ctx, old, path, entry))
				if u.steps = append(u.steps, step{path, entry, old.below}); old.closed {
					old.obstacle, list = ofOthers, append(list, old)
				}
			}
			continue
		}
		u.judgeJournal(e, folder, trash, newest)
		if list = append(list, e); !e.isDir() {
			list = append(list, displaced(older[name]...)...)
		} else if err == nil {
			u.more = u.more || len(older[name]) > 0
			err = u.fill(ctx, e, path, entry)
		}
	}
	return list, err
}

// fill lists what is below a removed folder, if the user may.
func (u *untrashing) fill(ctx context.Context, e *removed, path, entry string) (err error) {
	if e.below, err = u.missing(ctx, path, entry); errors.Is(err, fs.ErrPermission) {
		e.closed = true
		return nil
	}
	for _, b := range e.below {
		b.inTree = true
	}
	return err
}

// search finds the entries that lead to names below a folder or a removed one. The newest last entry wins.
func (u *untrashing) search(ctx context.Context, folder, trash string, names []string) (best []*removed, err error) {
	list, err := u.entries(ctx, folder, names[0])
	for _, e := range list {
		u.unseen = u.unseen || e.name == "" && len(names) > 1
		if err != nil || e.name != names[0] || len(names) > 1 && !e.isDir() {
			continue
		}
		var rest []*removed
		if entry := filepath.Join(trash, string(e.Name)); len(names) > 1 {
			rest, err = u.search(ctx, entry, entry, names[1:])
		} else if e.isDir() && u.wide {
			u.earlier = append(u.earlier, entry)
		}
		if found := append([]*removed{e}, rest...); len(found) == len(names) && isNewer(found, best) {
			best = found
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		err = nil
	}
	return best, err
}

func isNewer(a, b []*removed) bool {
	return len(a) > 0 && (len(b) == 0 || a[len(a)-1].at.After(b[len(b)-1].at))
}

// find finds what had a path, also through removed folders that have been made again. The step has the first missing name.
// It returns the last entry, and where that is in the trash.
func (u *untrashing) find(ctx context.Context, folder string, names []string) (s step, last *removed, entry string, err error) {
	var best []*removed
	s.folder = folder
	for top, all := folder, names; ; top, all = filepath.Dir(top), append([]string{filepath.Base(top)}, all...) {
		if len(all) > 0 {
			found, err := u.search(ctx, top, u.g.paths.trashIn(top), all)
			if err != nil {
				return s, nil, "", err
			}
			if isNewer(found, best) {
				best, entry, s.from = found, u.g.paths.trashIn(top), ""
				for i, e := range found {
					if entry = filepath.Join(entry, string(e.Name)); i < len(all)-len(names) {
						s.from = entry
					}
				}
			}
		}
		if top == u.g.Mount.Point || top == "/" {
			break
		}
	}
	if best == nil {
		return s, nil, "", nil
	}
	last, best = best[len(best)-1], best[len(best)-len(names):]
	for i, e := range best {
		if e.chosen = true; i > 0 {
			best[i-1].below = best[i : i+1]
		}
	}
	s.entries = best[:min(len(best), 1)]
	return s, last, entry, nil
}

// plan finds what comes back for a path.
func (u *untrashing) plan(ctx context.Context, path, sinceText string) error {
	folder, rest, err := u.g.Deepest(ctx, path)
	if err != nil {
		return err
	}
	if ino, err := command.Flushed(folder); err != nil || ino.IsHidden() {
		return cmp.Or(err, cli.Usagef("%s: name the path that it had, or take it out with mv", path))
	}
	if _, err := command.OnMount(ctx, u.g.Env, folder, func() (bool, error) { return true, nil }); err != nil {
		return err
	}
	since, err := u.since(ctx, folder, sinceText)
	if err != nil {
		return err
	}
	names := strings.FieldsFunc(rest, func(c rune) bool { return c == '/' })
	if len(names) > 0 && u.g.paths.exists(filepath.Join(folder, names[0])) {
		return fmt.Errorf("%s exists: rename it first, or copy an old version from %s", filepath.Join(folder, names[0]), u.g.paths.trashIn(folder))
	}
	s, last, entry, err := u.find(ctx, folder, names)
	if !u.wide && last != nil && s.from == "" && rest != "" { // a job above the folder has only older versions
		u.gaps.removing = slices.DeleteFunc(u.gaps.removing, func(tree string) bool { return filepath.Dir(tree) != folder })
	}
	switch path = filepath.Join(folder, rest); {
	case err != nil:
	case rest == "":
		err = u.planBelow(ctx, s, last)
		last = nil
	case last == nil && u.unseen:
		err = cmp.Or(u.gaps.err(), fmt.Errorf("%s is not in the trash that you may see. If another user has removed a folder above it, that user or root can restore it; else see 'dfs log'", path))
	case last == nil:
		err = cmp.Or(u.gaps.err(), fmt.Errorf("%s is not in the trash: see 'dfs trash list' and 'dfs log'", path))
	case last.isDir():
		u.more = len(u.earlier) > 1
		u.steps, err = []step{s}, u.fill(ctx, last, path, entry)
	default:
		u.steps, u.warning = []step{s}, u.staleText(ctx, folder, entry, last)
	}
	u.choose(last, since)
	return err
}

// planBelow lists the missing names below a folder that exists. earlier is a removed one of its path, or nil.
func (u *untrashing) planBelow(ctx context.Context, s step, earlier *removed) (err error) {
	err = u.gaps.eachFolder(ctx, u.g.paths, s.folder, func(folder string) error {
		list, err := u.missing(ctx, folder, "")
		if len(list) > 0 {
			u.steps = append(u.steps, step{folder: folder, entries: list})
		}
		return err
	})
	if !u.wide && earlier != nil && earlier.isDir() {
		u.earlier = []string{s.from}
	}
	for _, s.from = range u.earlier {
		if err == nil {
			s.entries, err = u.missing(ctx, s.folder, s.from)
			u.steps = append(u.steps, s)
		}
	}
	// Several folders may have had one path. Of their entries with one name, the newest counts.
	newest := map[[2]string]*removed{}
	for _, s := range u.steps {
		for _, e := range s.entries {
			at := [2]string{s.folder, e.name}
			if newest[at] == nil || e.at.After(newest[at].at) {
				newest[at] = e
			}
		}
	}
	for i, s := range u.steps {
		u.steps[i].entries = slices.DeleteFunc(slices.Clone(s.entries), func(e *removed) bool {
			winner := newest[[2]string{s.folder, e.name}]
			if e.name == "" || e == winner {
				return false
			}
			if u.wide && e.isDir() && !winner.isDir() {
				displaced(e)
				return false
			}
			u.more = u.more || u.wide && e.isDir()
			return true
		})
	}
	return err
}

// since reads the flag. It is zero without one.
func (u *untrashing) since(ctx context.Context, folder, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	list, _ := u.g.snapshotsByMount(ctx, folder) // without them, the text must be a time
	if i := slices.IndexFunc(list, func(s *adminpb.Snapshot) bool { return s.Name == text }); i >= 0 {
		warnOfName(os.Stderr, list, text)
		return timeOf(list[i]), nil
	}
	begin, _, err := input.Period(strings.TrimPrefix(text, "@"), time.Now())
	if err != nil {
		return begin, cli.Usagef("--since=%s is no snapshot, and no time: %w", text, err)
	}
	return begin, nil
}

// staleText warns that a later version of a file may have been too young for the trash.
func (u *untrashing) staleText(ctx context.Context, folder, entry string, e *removed) string {
	reply := &adminpb.TrashReply{}
	err := u.g.askDeep(ctx, folder, &adminpb.Question{About: &adminpb.Question_Trash{Trash: &adminpb.TrashRequest{}}}, reply)
	dir, dirErr := os.Stat(folder)
	file, fileErr := os.Lstat(entry)
	if cmp.Or(err, dirErr, fileErr) != nil || reply.Rule.GetAll() || !dir.ModTime().After(e.at) {
		return ""
	}
	return fmt.Sprintf("This is the version of %s, which was removed or replaced at %s. The trash has no later one that lived less than a minute: see 'dfs log'.",
		command.TimeText(file.ModTime()), command.TimeText(e.at))
}

// each calls fn for the entries of the plan, and for those below the ones for which it returns true.
func (u *untrashing) each(fn func(e *removed, path string) bool) {
	var walk func(list []*removed, folder string)
	walk = func(list []*removed, folder string) {
		for _, e := range list {
			if path := filepath.Join(folder, e.name); fn(e, path) {
				walk(e.below, path)
			}
		}
	}
	for _, s := range u.steps {
		walk(s.entries, s.folder)
	}
}

// choose marks the removal that ends with last, or the newest one. With since it marks all later removals.
func (u *untrashing) choose(last *removed, since time.Time) {
	var list []*removed
	u.each(func(e *removed, _ string) bool {
		if !e.chosen {
			list = append(list, e)
		}
		return true
	})
	slices.SortFunc(list, func(a, b *removed) int { return b.at.Compare(a.at) })
	if last == nil {
		last = lastRemoved(list)
	}
	for _, e := range list {
		switch {
		case e.temporary && !u.all:
			if e.doubtful && (u.wide && !e.at.Before(since) || !u.wide && last != nil && e.goesWith(last)) {
				e.chosen, e.obstacle = true, inDoubt
			}
		case u.all || !since.IsZero():
			e.chosen = !e.at.Before(since)
		case last == nil || e.goesWith(last):
			if e.chosen = true; last == nil || e.obstacle != nameTaken {
				last = e
			}
		}
	}
	u.spareObjects()
	u.each(func(e *removed, _ string) bool {
		if e.obstacle == "" {
			u.stay++
		}
		return true
	})
	u.each(func(e *removed, path string) bool {
		if e.chosen && (e.obstacle != "" || e.closed) {
			u.leave(cmp.Or(e.obstacle, ofOthers), path)
		}
		if e.temporary && !e.chosen {
			u.skipped.Add(path)
		}
		if e.chosen = e.chosen && e.obstacle == ""; e.chosen {
			u.names = append(u.names, path)
		}
		return e.chosen
	})
	u.stay -= len(u.names)
}

// lastRemoved returns the first entry that can come back, or nil.
func lastRemoved(list []*removed) *removed {
	if i := slices.IndexFunc(list, func(e *removed) bool { return !e.temporary && e.obstacle == "" }); i >= 0 {
		return list[i]
	}
	return nil
}

// goesWith reports whether an entry is of the same removal as another one.
func (e *removed) goesWith(other *removed) bool {
	gap := removalGap
	if e.inTree {
		gap = treeGap
	}
	pause := other.at.Sub(e.at)
	return e.Uid == other.Uid && pause < gap && (e.obstacle == "" || -pause < gap)
}

// say lists the plan. A dry run has all names as its result.
func (u *untrashing) say(cmd *cobra.Command, dryRun bool) {
	hints, names := cmd.ErrOrStderr(), u.names
	out := cmd.OutOrStdout()
	if !dryRun {
		out, names = hints, names[:min(len(names), namesShown)]
	}
	for _, name := range names {
		fmt.Fprintln(out, cli.Printable(name))
	}
	fmt.Fprintf(hints, "This brings back %s.\n", command.Count(len(u.names), "name"))
	if u.stay > 0 {
		fmt.Fprintf(hints, "It leaves %s of earlier removals or of programs in the trash: --since TIME or --all takes more.\n", command.Count(u.stay, "name"))
	}
	if u.skipped.Count > 0 {
		fmt.Fprintf(hints, "These look like journals or locks, so only their own paths or --all bring them back: %s\n", cli.Printable(u.skipped.Error()))
	}
	if u.more {
		fmt.Fprintln(hints, "Some folders were removed more than once. The missing names of their older versions come back too.")
	}
	u.gaps.sayClosed(hints)
	if u.warning != "" {
		fmt.Fprintln(hints, u.warning)
	}
}

// put carries out a step, and those for the folders that it brings back.
func (u *untrashing) put(ctx context.Context, s step) (err error) {
	chosen := slices.DeleteFunc(slices.Clone(s.entries), func(e *removed) bool { return !e.chosen })
	if s.from == "" {
		err = u.untrash(ctx, s.folder, chosen)
	}
	for _, e := range chosen {
		next := step{folder: filepath.Join(s.folder, e.name), entries: e.below}
		if err = cmp.Or(err, ctx.Err()); err == nil && s.from != "" {
			next.from = filepath.Join(s.from, string(e.Name))
			if err = moveOut(u.g.paths.near(next.from), u.g.paths.also(next.folder)); err == nil {
				u.sum.Restored++
			} else if why := obstacleOf(err); why != "" {
				u.leave(why, next.from)
				err = nil
				continue
			}
		}
		if err == nil && u.sum.Refused > 0 && !u.g.paths.exists(next.folder) {
			u.leave(notPut, next.folder)
		}
		if err == nil && len(e.below) > 0 && u.g.paths.exists(next.folder) {
			err = u.put(ctx, next)
		}
	}
	return err
}

// untrash has the leader give entries of a folder's trash their names again.
func (u *untrashing) untrash(ctx context.Context, folder string, list []*removed) error {
	for len(list) > 0 {
		req, path, n := &adminpb.UntrashRequest{}, folder, min(len(list), untrashPage)
		for _, e := range list[:n] {
			req.Inodes = append(req.Inodes, e.Ino)
		}
		if list[0].Ino == 0 { // the masters are of an older version
			req.Inodes, path, n = nil, filepath.Join(u.g.paths.trashIn(folder), string(list[0].Name)), 1
		}
		reply := &adminpb.UntrashReply{}
		if err := u.g.askDeep(ctx, path, &adminpb.Question{About: &adminpb.Question_Untrash{Untrash: req}}, reply); err != nil {
			return command.ByMount(path, err)
		}
		u.sum.Restored, u.sum.Refused, u.sum.Errno = u.sum.Restored+reply.Restored, u.sum.Refused+reply.Refused, cmp.Or(reply.Errno, u.sum.Errno)
		list, u.sum.Weaker = list[n:], u.sum.Weaker+reply.Weaker
	}
	return nil
}
