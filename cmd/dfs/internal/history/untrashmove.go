package history

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/access"
)

// This file takes entries of a removed folder into the folder that has its path today.

// checkStep refuses a step whose folder admits somebody whom the removed one kept out. A further round comes too late to
// refuse the command, so it leaves these entries out.
func (u *untrashing) checkStep(s step) error {
	if s.from == "" {
		return nil
	}
	paths, top := u.g.paths, u.g.Mount.Point
	then, thenErr := gatesUp(paths, s.from, top)
	now, nowErr := gatesUp(paths, s.folder, top)
	for _, e := range s.entries {
		if !e.chosen {
			continue
		}
		target, err := gateAt(paths.near(filepath.Join(s.from, string(e.Name))))
		if err = cmp.Or(err, thenErr, nowErr); err != nil {
			return err
		}
		if who := access.NewReader(then, now, target); who != "" && u.again {
			e.chosen = false
			u.leave(exposed, filepath.Join(s.folder, e.name))
		} else if who != "" {
			return refuseReaders(filepath.Join(s.folder, e.name), who+", whom its removed folder kept out")
		}
	}
	return nil
}

// gatesUp lists the permissions from top to a folder, which may be in the trash.
func gatesUp(paths anchors, folder, top string) (list []access.Gate, err error) {
	for ; ; folder = filepath.Dir(folder) {
		if filepath.Base(folder) == dfs.TrashLongName && folder != top { // it has the permissions of its folder
			continue
		}
		g, err := gateAt(paths.near(folder))
		if list = append(list, g); err != nil || folder == top || folder == filepath.Dir(folder) {
			slices.Reverse(list)
			return list, err
		}
	}
}

func gateAt(path string) (g access.Gate, err error) {
	var st unix.Stat_t
	if err = unix.Lstat(path, &st); err == nil {
		g.Mode, g.UID, g.GID = st.Mode, st.Uid, st.Gid
		g.ACL, err = xattrAt(path, dfs.XattrAccessACL)
	}
	if err != nil {
		return g, &os.PathError{Op: "read the permissions of", Path: path, Err: err}
	}
	return g, nil
}

// xattrAt returns nil for an attribute that a path lacks.
func xattrAt(path, name string) ([]byte, error) {
	n, err := unix.Lgetxattr(path, name, nil)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}
	value := make([]byte, max(n, 0))
	if err == nil {
		_, err = unix.Lgetxattr(path, name, value)
	}
	return value, err
}

// moveOut takes an entry into another folder than its own. A folder cannot move there, so it is made anew.
func moveOut(entry, path string) error {
	info, err := os.Lstat(entry)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		if err := unix.Renameat2(unix.AT_FDCWD, entry, unix.AT_FDCWD, path, unix.RENAME_NOREPLACE); err != nil {
			return fmt.Errorf("%s: %w", entry, err)
		}
		return nil
	}
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	old := info.Sys().(*syscall.Stat_t)
	if err = os.Lchown(path, int(old.Uid), int(old.Gid)); errors.Is(err, fs.ErrPermission) {
		err = os.Lchown(path, -1, int(old.Gid))
	}
	if mode := info.Mode(); errors.Is(err, fs.ErrPermission) && mode>>3&7 == mode&7 { // the group makes no difference
		err = nil
	}
	if err == nil {
		err = copyXattrs(entry, path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%s cannot get its old permissions: %w", path, err), os.Remove(path))
	}
	return os.Chmod(path, info.Mode())
}

// copyXattrs also takes away the ACLs that a new folder has inherited. The old mode without the old ACL would give the
// rights of its mask to the folder's group.
func copyXattrs(from, to string) error {
	list := make([]byte, dfs.XattrMax)
	n, err := unix.Llistxattr(from, list)
	if err != nil {
		return err
	}
	for name := range strings.SplitSeq(string(list[:n])+dfs.XattrDefaultACL+"\x00"+dfs.XattrAccessACL, "\x00") {
		value, err := xattrAt(from, name)
		if err == nil && value == nil {
			err = unix.Lremovexattr(to, name)
		} else if err == nil {
			err = unix.Lsetxattr(to, name, value, 0)
		}
		if err != nil && !errors.Is(err, unix.ENODATA) {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
