package fuse

import (
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/internal/input"
	"dfs/internal/procfs"
)

// A program that makes one tree like another deletes what the source lacks, also in a folder .trash that it takes for its
// own. It sends the same requests as rm, so no rule can serve both. That is why a new cluster has no short names.
// Where they are on, scripts rely on both promises of 0.3.0: rm frees, and the copiers below succeed and free nothing.

// underShortName reports whether a node is a hidden folder under its short name, or a folder in it.
func underShortName(node uint64) bool { return isRoute(node) && route(node)&routeShort != 0 }

// copiers has programs that make one tree like another, as /proc names them.
var copiers = []string{"rsync", "openrsync", "git", "tar", "bsdtar", "cpio", "cp", "rclone", "unison", "restic", "borg", "syncthing", "lftp"}

// isCopier reports whether a thread is one of copiers. It fails if /proc does not show the thread.
func isCopier(thread uint32) (bool, error) {
	comm, err := procfs.Read(thread, "comm")
	name, _, _ := strings.Cut(strings.TrimSpace(string(comm)), "-") // unison-2.53, git-clone
	return slices.Contains(copiers, name), err
}

// followTime returns the snapshot for which a time in .dfs-snapshots stands. The leader has a symlink there, of which cp -a
// would make a dead copy. The short name and the setting time-symlinks keep the symlink.
func (fs *fileSystem) followTime(r *request, cred dfs.Cred, folder uint64, found dfs.Attr) (dfs.Attr, error) {
	if hidden := fs.ino(folder); found.Type() != dfs.TypeLink || !hidden.IsHidden() || hidden.Slot() != dfs.SlotSnapshots || underShortName(folder) {
		return found, nil
	}
	if fs.client.ClusterMap().Setting("time-symlinks", 1) == 1 {
		return found, nil
	}
	name, err := fs.client.Readlink(r, found.Ino)
	if err != nil {
		return found, err
	}
	return fs.client.Lookup(r, cred, fs.ino(folder), name)
}

// movesWithTheClock reports whether a name in .dfs-snapshots is a time such as @2h. Two lookups of it could find two
// snapshots, so only the released short name has it.
func movesWithTheClock(folder uint64, name string) bool {
	if !isRoute(folder) || underShortName(folder) || route(folder).ino().Slot() != dfs.SlotSnapshots || len(name) < 2 || name[0] != '@' {
		return false
	}
	now := time.Now()
	one, err := input.Moment(name[1:], now)
	other, _ := input.Moment(name[1:], now.Add(1))
	return err == nil && other.Sub(one) == 1
}
