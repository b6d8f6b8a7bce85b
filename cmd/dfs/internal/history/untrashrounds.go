package history

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"dfs/internal/machine"
)

// A folder may have been removed many times, as S3 does with each last object. Only its newest version comes back itself.
// With --all or --since, the entries of the older ones follow in further rounds, once the folder exists.

// checkReaders refuses a plan that gives files to new readers.
func (u *untrashing) checkReaders() (err error) {
	for i := 0; err == nil && i < len(u.steps) && !u.newReaders; i++ {
		err = u.steps[i].checkReaders(u.g.Mount.Point)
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
		u.steps, u.names, u.earlier, u.more, u.again = nil, nil, nil, false, true
		if err = u.plan(ctx, path, since); err == nil {
			err = u.checkReaders()
		}
	}
}

// isSpentJournal reports whether SQLite had finished with a file, and would now apply it to a database that has gone on.
// newest has the entries beside it in the folder trash.
func isSpentJournal(e *removed, folder, trash string, newest map[string]*removed) bool {
	for _, end := range []string{"-journal", "-wal", "-shm"} {
		name, is := strings.CutSuffix(e.name, end)
		if is && machine.Exists(filepath.Join(folder, name)) {
			return true
		}
		if db := newest[name]; is && db != nil && db.at.After(e.at) {
			spent := e.at
			if end == "-journal" { // a commit writes the database, and then removes this file
				spent = spent.Add(-treeGap)
			}
			info, err := os.Lstat(filepath.Join(trash, string(db.Name)))
			return err == nil && info.ModTime().After(spent)
		}
	}
	return false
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
