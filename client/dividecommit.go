package client

import (
	"slices"

	"dfs"
	appender "dfs/client/append"
)

// A Commit that replaces very many extents would hold up all changes of the cluster. So the client sends it in parts.
// The leader says where the parts of an overwrite end. A move names the extents that it replaces, so the client knows.

// overwrites reports whether a batch has bytes before the committed end of a file.
func (fs *FS) overwrites(b *appender.Batch) bool {
	fs.files.mu.RLock()
	defer fs.files.mu.RUnlock()
	return slices.ContainsFunc(b.Files, func(f appender.FileCommit) bool {
		in := fs.files.inodes[f.Ino]
		if in == nil || f.Move {
			return false
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		return slices.ContainsFunc(f.Extents, func(e dfs.Extent) bool { return e.Off < in.attr.Size })
	})
}
