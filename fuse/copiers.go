package fuse

import (
	"bytes"
	"slices"
	"time"

	"dfs"
	"dfs/internal/input"
	"dfs/internal/procfs"
)

// A program that makes one tree like another deletes what the source lacks, also in a folder .trash that it takes for its
// own. It may do so before it creates or sets anything there, with the same requests as rm. So only its name tells it apart.

// copiers has such programs, as /proc names them.
var copiers = []string{"rsync", "openrsync", "git", "tar", "bsdtar", "cpio", "cp", "rclone", "unison", "restic", "borg", "syncthing", "lftp"}

func isCopier(thread uint32) bool {
	name, _ := procfs.Read(thread, "comm")                     // a program that /proc does not show has no name
	name, _, _ = bytes.Cut(bytes.TrimSpace(name), []byte("-")) // unison-2.53, git-clone
	return slices.Contains(copiers, string(name))
}

// underShortName reports whether a node is a hidden folder under its short name, or a folder in it.
func underShortName(node uint64) bool { return isRoute(node) && route(node)&routeShort != 0 }

// spares reports whether a request to take a name out of a hidden folder succeeds and frees nothing, because a copier sends
// it. A caller that /proc does not show counts as rm, which has freed the trash by its short name since 0.2.0.
func spares(thread uint32, folder uint64) bool { return underShortName(folder) && isCopier(thread) }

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
