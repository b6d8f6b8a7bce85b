package store

import (
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"dfs/internal/disk"
)

// ownersDisk gives what root creates below top to the owner of top. Else the daemon could not read the lock of an admin's restore,
// and its rounds would fail.
type ownersDisk struct {
	disk.FS
	top string
}

func (d ownersDisk) Create(name string) (disk.File, error) {
	defer d.handOver(name)
	return d.FS.Create(name)
}

func (d ownersDisk) MkdirAll(name string) error {
	defer d.handOver(name)
	return d.FS.MkdirAll(name)
}

// handOver ignores errors: some file systems have no owners.
func (d ownersDisk) handOver(name string) {
	var st syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(d.top, &st) != nil || st.Uid == 0 {
		return
	}
	top, err := os.OpenRoot(d.top) // no symlink of the owner leads out of it
	if err != nil {
		return
	}
	defer top.Close()
	for name, _ = filepath.Rel(d.top, name); name != "." && filepath.IsLocal(name); name = filepath.Dir(name) {
		_ = top.Lchown(name, int(st.Uid), int(st.Gid))
	}
}

func ownUser() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return strconv.Itoa(os.Geteuid())
}
