package history

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// markTemporary finds the journals and locks among the entries of one folder, and drops their older versions.
func (u *untrashing) markTemporary(list []*removed) []*removed {
	slices.SortFunc(list, byAge)
	newest := map[string]*removed{}
	for _, e := range list {
		if later := newest[e.name]; later == nil {
			newest[e.name] = e
		} else if born := time.Unix(0, later.BornNanos); later.mayBeTemporary() && born.After(e.at) && later.at.Sub(born) < removalGap {
			later.temporary, later.doubtful = true, later.Size > 0 && journalName.MatchString(e.name) // it comes and goes
		}
	}
	for _, e := range newest {
		u.judgeJournal(e, newest)
	}
	return slices.DeleteFunc(list, func(e *removed) bool {
		later := newest[e.name]
		return e != later && !e.isDir() && (later.temporary || journalName.MatchString(e.name))
	})
}

// skips notes a temporary file, and reports whether it is sure to be of no use.
func (u *untrashing) skips(e *removed) bool {
	db := u.gets[journalName.ReplaceAllString(e.path, "")]
	if !u.all && db != nil && db.in != e.in && e.isJournalOf(db.name) { // it is of an older database
		e.temporary, e.doubtful = true, false
	}
	if e.temporary {
		u.skipped[e.path], u.settled[e.path] = true, true
	}
	return e.temporary && !e.doubtful
}

// isJournalOf takes the entry's name without what journalName matches.
func (e *removed) isJournalOf(db string) bool { return !e.isDir() && strings.HasPrefix(e.name, db+"-") }

// judgeJournal marks a file as temporary if SQLite had finished with it, and would now apply it to a database that has gone
// on. The database overrules a guess from the journal's short life. newest has the entries beside it.
func (u *untrashing) judgeJournal(e *removed, newest map[string]*removed) {
	name := journalName.ReplaceAllString(e.name, "")
	if !e.isJournalOf(name) {
		return
	}
	if u.today(filepath.Join(filepath.Dir(e.path), name)).Mode != 0 {
		e.temporary, e.doubtful = true, false
		return
	}
	db := newest[name]
	if db == nil {
		return
	}
	info, err := u.tree.stat(u.where(db))
	switch outlived := db.at.Sub(e.at); {
	case err != nil:
	case outlived > 0 && info.Mtime.Time().After(e.at):
		e.temporary, e.doubtful = true, false
	case outlived > 0 && e.name == name+"-journal" && info.Mtime.Time().After(e.at.Add(-treeGap)):
		// A commit writes the database, and then removes this file. So does rm in the middle of a commit.
		e.temporary, e.doubtful = true, outlived < treeGap
	case time.Unix(0, e.BornNanos).Before(db.at) && time.Unix(0, db.BornNanos).Before(e.at):
		e.temporary = false
	}
}

var (
	journalName = regexp.MustCompile(`[-.](journal|wal|shm)$`)
	lockName    = regexp.MustCompile(`(?i)(^|[^a-z])(lock|lockfile|lck|pid)([^a-z.]*$|\..*#$)`)
)

// mayBeTemporary reports whether an entry looks like a journal or a lock. Times alone cannot tell those from a file that
// git, tar or a linker has just written anew.
func (e *removed) mayBeTemporary() bool {
	const lockBytes = 128 // enough to name a holder. Package managers call their lists of versions locks too
	return !e.isDir() && (journalName.MatchString(e.name) || e.Size <= lockBytes && lockName.MatchString(e.name))
}
