package history

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// A folder may have been removed many times, as S3 does with each last object. Only its newest version comes back itself.
// With --all or --since, the entries of the older ones follow in further rounds, once the folder exists.

// checkReaders refuses a plan that gives files to new readers.
func (u *untrashing) checkReaders() (err error) {
	for i := 0; err == nil && i < len(u.steps) && !u.newReaders; i++ {
		err = u.checkStep(u.steps[i])
	}
	return err
}

// putAll carries out the plan, and those of the further rounds.
func (u *untrashing) putAll(ctx context.Context, path, since string) (err error) {
	for {
		before := u.sum.Restored
		for i := 0; err == nil && i < len(u.steps); i++ {
			err = u.put(ctx, u.steps[i])
		}
		if err != nil || !u.more || u.sum.Restored == before {
			return err
		}
		u.g.paths.close() // names in the trash now lead to older versions
		u.steps, u.names, u.earlier, u.more, u.again = nil, nil, nil, false, true
		if err = u.plan(ctx, path, since); err == nil {
			err = u.checkReaders()
		}
	}
}

// judgeJournal marks a file as temporary if SQLite had finished with it, and would now apply it to a database that has gone
// on. The database overrules a guess from the journal's short life. newest has the entries beside it in the folder trash.
func (u *untrashing) judgeJournal(e *removed, folder, trash string, newest map[string]*removed) {
	name := journalName.ReplaceAllString(e.name, "")
	if !strings.HasPrefix(e.name, name+"-") {
		return
	}
	if u.g.paths.exists(filepath.Join(folder, name)) {
		e.temporary, e.doubtful = true, false
		return
	}
	db := newest[name]
	if db == nil {
		return
	}
	info, err := u.g.paths.Stat(filepath.Join(trash, string(db.Name)))
	switch outlived := db.at.Sub(e.at); {
	case err != nil:
	case outlived > 0 && info.ModTime().After(e.at):
		e.temporary, e.doubtful = true, false
	case outlived > 0 && e.name == name+"-journal" && info.ModTime().After(e.at.Add(-treeGap)):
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
