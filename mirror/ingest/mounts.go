package ingest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"dfs/internal/cli"
)

// checkMounts refuses a source that lies beneath a file system from which an earlier job has filled the target. Identities cannot
// show that, since each job may read another snapshot. So the manifest has a file for each mount point at or above the source.
func (l *local) checkMounts() error {
	dir, err := filepath.EvalSymlinks(string(l.Source))
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		note := filepath.Join(l.manifest.dir, fmt.Sprintf("mount-%d-%.8x", uint64(l.top.Ino), sha256.Sum256([]byte(dir))))
		was, _ := os.ReadFile(note) // most folders have none
		var is string
		switch is, err = mountedOn(dir); {
		case err != nil || is == string(was):
		case len(was) > 0 && l.targetHasFiles():
			return cli.Refusedf("a file system was mounted on %q in an earlier run. Nothing was changed: mount it again, or remove %s if it has gone for good", dir, note)
		case !l.DryRun:
			err = os.WriteFile(note, []byte(is), 0o600)
		}
	}
	return err
}

// mountedOn returns the type of the file system that begins at a folder; empty if none does.
func mountedOn(dir string) (string, error) {
	var st [2]unix.Statx_t
	for i, at := range []string{dir, filepath.Dir(dir)} {
		if err := again(func() error { return unix.Statx(unix.AT_FDCWD, at, 0, 0, &st[i]) }); err != nil {
			return "", fmt.Errorf("%q: %w", at, err)
		}
	}
	if !isMount(&st[0], unix.Mkdev(st[1].Dev_major, st[1].Dev_minor)) {
		return "", nil
	}
	var system unix.Statfs_t
	err := again(func() error { return unix.Statfs(dir, &system) })
	return fmt.Sprint(system.Type), err
}

// isMount needs the device of the parent before Linux 5.8, and the attribute for a bind mount.
func isMount(st *unix.Statx_t, parent uint64) bool {
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 || unix.Mkdev(st.Dev_major, st.Dev_minor) != parent
}
