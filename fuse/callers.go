package fuse

import "dfs/fuse/internal/caller"

// SeesAllPrograms reports whether this process can look at each program that may use a mount: it is root, and in the first
// pid namespace.
func SeesAllPrograms() bool { return caller.SeesAll() }
