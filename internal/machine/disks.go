package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"unicode"
)

// hidden are the folders that the units hide from the daemons, or make read-only.
var hidden = []string{"/boot", "/dev", "/etc", "/home", "/root", "/run/user", "/tmp", "/usr", "/var/tmp"}

// CheckDisk refuses a folder that a chunk server of the package cannot have.
func CheckDisk(dir string) error {
	if strings.ContainsAny(dir, `,"`) || strings.ContainsFunc(dir, unicode.IsControl) {
		return errors.New("want a name without commas, quotes and control characters")
	}
	for _, h := range hidden {
		if strings.HasPrefix(dir+"/", h+"/") {
			return fmt.Errorf("the service cannot write to %s: choose a folder such as /srv/dfs", h)
		}
	}
	uid, _, err := daemonUser()
	if err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == uid {
		return nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() != "lost+found" {
			return fmt.Errorf("it has files of another user: choose a new folder, such as %s", filepath.Join(dir, "dfs"))
		}
	}
	return err
}

// PrepareDisk gives a folder that CheckDisk takes to the user of the daemons.
func PrepareDisk(dir string) error {
	uid, gid, err := daemonUser()
	if err != nil {
		return err
	}
	defer syscall.Umask(syscall.Umask(0o022)) // the daemon has to pass the folders above
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return errors.Join(os.Chown(dir, uid, gid), os.Chmod(dir, 0o700))
}

func daemonUser() (uid, gid int, err error) {
	u, err := user.Lookup("dfs")
	if err != nil {
		return 0, 0, fmt.Errorf("%w: install the package dfs-server", err)
	}
	uid, err = strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	return uid, gid, errors.Join(err, gidErr)
}
