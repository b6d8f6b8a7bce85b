package snapshot

import (
	"slices"
	"time"

	"dfs"
)

// The kernel asks for the ACL of a folder after each lookup, whose reply has just said whether there is one.

// Bounds of those replies.
const (
	foldersMax = 8
	folderKept = 2 * entranceKept // also serves the last lookup that an entrance answers
)

// seenFolder is the last reply about a folder of a snapshot.
type seenFolder struct {
	attr dfs.Attr
	at   time.Time
}

// noteFolder must get each reply, because another snapshot may have taken the slot.
func (c *Cache) noteFolder(a *dfs.Attr) {
	if !a.IsDir() || !c.Covers(a.Ino) || c.Serves(a.Ino) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.folders = slices.DeleteFunc(c.folders, func(f seenFolder) bool { return f.attr.Ino == a.Ino })
	if a.Flags&dfs.FlagGuarded == 0 {
		c.folders = slices.Insert(c.folders[:min(len(c.folders), foldersMax-1)], 0, seenFolder{*a, time.Now()})
	}
}

// FolderXattrs returns attributes that say which extended attributes a folder has. Its mode may be old.
func (c *Cache) FolderXattrs(ino dfs.Ino) (attr dfs.Attr, known bool) {
	if a := c.topAttr.Load(); a != nil && a.Ino == ino { // the kernel asks for the ACL of a mount's root at each path
		return *a, c.Lease(ino) != 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.folders {
		if f.attr.Ino == ino {
			return f.attr, time.Since(f.at) < folderKept
		}
	}
	return attr, false
}
