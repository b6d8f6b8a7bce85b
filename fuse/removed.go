package fuse

import (
	"errors"
	"time"

	"dfs"
	"dfs/fuse/internal/view"
)

// removedFolder returns the attributes of a folder that the masters no longer have, if a request about a node has failed
// for that reason.
//
// The masters free a removed folder at once, because the kernel does not say that a program has it open, or works in it. Such
// a program must see an empty folder without links, as on a local file system.
func (fs *fileSystem) removedFolder(node uint64, err error) (attr dfs.Attr, is bool) {
	ino := fs.ino(node)
	if !errors.Is(err, dfs.ESTALE) || ino.IsHidden() || ino == fs.root {
		return dfs.Attr{}, false
	}
	last, _ := fs.views.Of(ino, view.Request{})
	now := dfs.Time{Sec: time.Now().Unix()}
	attr = dfs.Attr{Ino: ino, Mode: last.Mode, UID: last.UID, GID: last.GID, Atime: now, Mtime: now, Ctime: now}
	return attr, attr.IsDir()
}

// orRemoved returns verdict in place of the error of a request about a removed folder.
func (fs *fileSystem) orRemoved(node uint64, err error, verdict dfs.Errno) error {
	if _, is := fs.removedFolder(node, err); is {
		return verdict
	}
	return err
}
