package access

import "dfs"

// GivesRights reports whether the use of an inode may give a user new rights: a device, or a program with set-id bits or capabilities.
func GivesRights(a *dfs.Attr) bool {
	switch a.Type() {
	case dfs.TypeFile:
		return a.Mode&0o6000 != 0 || a.Flags&dfs.FlagCapability != 0
	case dfs.TypeBlock, dfs.TypeChar:
		return a.Rdev != 0
	}
	return false
}
