// Package openfile is what package fuse asks package client about open files. Both are public, and this is no part of
// what they offer.
package openfile

import (
	"context"

	"dfs"
)

// Use says how programs on this machine have a file open.
type Use struct {
	Read     bool
	Written  bool
	Appended bool // with O_APPEND
	Strayed  bool // and the kernel has put an append at an old end, because another client has written too
	Mirrored bool // to write, and the kernel's pages have all that was written
}

// Files is the client's side.
type Files interface {
	UseOf(ino dfs.Ino) Use
	// Refuse comes before the reply to a buffered write that has not written some bytes. The kernel has copied them into
	// its pages already, and would go on showing them.
	Refuse(ino dfs.Ino, from, to int64)

	// Show comes before a reply with the attributes of a file. The kernel may discard that reply, and read on with its old
	// size and pages. So if the file is open, Show waits until pages that have outlived their lease are gone. If another
	// client may have extended it, it then calls grow, which reports whether it has raised the kernel's size.
	Show(ctx context.Context, a *dfs.Attr, grow func(ino dfs.Ino, size uint64) bool) error
}
