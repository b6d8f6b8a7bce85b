package snapshot

import (
	"time"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// The kernel asks for the ACL of a folder after each lookup, whose reply has just said whether there is one.

// Bounds of those replies.
const (
	foldersMax = 2 * pageEntries  // ls -l asks for each subfolder of a listing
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
	if delete(c.folders, a.Ino); c.folders == nil || len(c.folders) >= foldersMax {
		c.folders = map[dfs.Ino]seenFolder{}
	}
	if a.Flags&dfs.FlagGuarded == 0 {
		c.folders[a.Ino] = seenFolder{*a, time.Now()}
	}
}

// FolderXattrs returns attributes that say which extended attributes a folder has. Its mode may be old.
func (c *Cache) FolderXattrs(ino dfs.Ino) (attr dfs.Attr, known bool) {
	if a := c.topAttr.Load(); a != nil && a.Ino == ino { // the kernel asks for the ACL of a mount's root at each path
		return *a, c.Lease(ino) != 0
	}
	if f, valid := c.subfolder(ino); valid {
		return f.attr, true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f, known := c.folders[ino]
	return f.attr, known && time.Since(f.at) < folderKept
}

// listed is the last listing that has reached the end of a folder. The kernel asks once more behind its last entry.
type listed struct {
	folder, parent dfs.Ino
	cookie, under  uint64
}

// EndList takes over the reply to a listing. under is the result of Lease before the request.
func (c *Cache) EndList(under uint64, reply *metapb.ReadDirReply) error {
	dir := rpc.AttrFromProto(reply.Attr)
	if err := c.Admit(&dir); err != nil {
		return err
	}
	if n := len(reply.Entries); reply.End && n > 0 && under != 0 && c.leased(dir.Ino) == dfs.SnapshotLease(dir.Change) {
		c.listed.Store(&listed{dir.Ino, dfs.Ino(reply.Parent), reply.Entries[n-1].Cookie, under})
	}
	return nil
}

// Ends reports whether a folder is known to have no entry behind a cookie.
func (c *Cache) Ends(folder dfs.Ino, cookie uint64) (parent dfs.Ino, ends bool) {
	if l := c.listed.Load(); l != nil && l.folder == folder && l.cookie == cookie {
		return l.parent, c.Lease(folder) == l.under
	}
	return 0, false
}
