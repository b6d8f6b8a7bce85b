package fuse

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/internal/input"
	"dfs/internal/procfs"
)

// A program that makes one tree like another deletes what the source lacks, also in a folder .trash that it takes for its
// own. It may do so before it creates or sets anything there, with the same requests as rm. But it finds those names by itself, and
// rm gets them from its user. So under the short name, a program frees only what its command line names.

// underShortName reports whether a node is a hidden folder under its short name, or a folder in it.
func underShortName(node uint64) bool { return isRoute(node) && route(node)&routeShort != 0 }

var errSpared = errors.New("the program's command line does not name this entry, so it stays: remove it in .dfs-trash or .dfs-snapshots")

// spares reports whether a request to take a name out of a hidden folder succeeds and frees nothing. In doubt it does, as for a
// caller that /proc does not show.
func (fs *fileSystem) spares(thread uint32, e entry) bool {
	if !underShortName(e.folder) {
		return false
	}
	if isShortFolder(e.folder) && fs.ino(e.folder).Slot() == dfs.SlotSnapshots && !mayCopy(thread) {
		return false // programs remove snapshots by rmdir, and must learn whether they may
	}
	path := e.name
	for range route(e.folder) & routeDepth / routeStep {
		above, _, _ := fs.places.find(e.folder, entry{})
		e, path = above.entry, above.name+"/"+path
	}
	short := "/" + shortNameOf(fs.ino(e.folder)) + "/"
	args := procfs.Arguments(thread)
	if first := slices.IndexFunc(args, isOperand); first >= 0 && args[first] == fs.places.path(e.folder) {
		return false // as for find. The target of a copy comes after its source
	}
	if isShortFolder(e.folder) && slices.ContainsFunc(args, func(arg string) bool {
		_, named, found := strings.Cut(arg, short)
		return found && strings.HasPrefix(path+"/", named+"/")
	}) {
		return false
	}
	fs.complain("remove", "none", errSpared)
	return true
}

// copiers has programs that make one tree like another, as /proc names them.
var copiers = []string{"rsync", "openrsync", "git", "tar", "bsdtar", "cpio", "cp", "rclone", "unison", "restic", "borg", "syncthing", "lftp"}

// mayCopy reports whether a thread is one of copiers, or /proc does not show it.
func mayCopy(thread uint32) bool {
	comm, err := procfs.Read(thread, "comm")
	name, _, _ := strings.Cut(strings.TrimSpace(string(comm)), "-") // unison-2.53, git-clone
	return err != nil || slices.Contains(copiers, name)
}

func isOperand(arg string) bool { return !strings.HasPrefix(filepath.Base(arg), "-") }

// followTime returns the snapshot for which a time in .dfs-snapshots stands. The leader has a symlink there, of which cp -a
// would make a dead copy. The released short name keeps the symlink.
func (fs *fileSystem) followTime(r *request, cred dfs.Cred, folder uint64, found dfs.Attr) (dfs.Attr, error) {
	if hidden := fs.ino(folder); found.Type() != dfs.TypeLink || !hidden.IsHidden() || hidden.Slot() != dfs.SlotSnapshots || underShortName(folder) {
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
