package fuse

import (
	"bytes"
	"context"
	"slices"
	"strconv"

	"dfs"
	"dfs/client"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

const (
	setgid    = 0o2000
	groupExec = 0o010
)

// killSetgidOnce is killSetgid before a write by a program that may not keep setuid and setgid. With
// FUSE_HANDLE_KILLPRIV_V2 the kernel leaves these bits to the file system, and saves a GETXATTR before
// each write. The write itself clears them, except what killSetgid does.
//
// It checks each handle once. A later SetAttr that sets the bits makes it check again.
func (fs *fileSystem) killSetgidOnce(ctx context.Context, who *gofuse.InHeader, h *fileHandle) error {
	if h.harmless.Load() {
		return nil
	}
	attr, err := h.Attr(ctx)
	if err != nil {
		return err
	}
	if err := fs.killSetgid(ctx, who, &attr); err != nil {
		return err
	}
	h.harmless.Store(attr.Mode&setgid == 0)
	return nil
}

// killSetgid clears the setgid bit of a file that its group may not execute. As in Linux, that
// happens when a program changes the bytes, is not in the group, and lacks CAP_FSETID. Only this
// machine knows the program's groups.
func (fs *fileSystem) killSetgid(ctx context.Context, who *gofuse.InHeader, attr *dfs.Attr) error {
	if !fs.losesSetgid(who, attr) {
		return nil
	}
	mode := attr.Mode & 0o7777 &^ setgid
	now, err := fs.client.SetAttr(ctx, fs.cred(who), attr.Ino, client.SetAttr{Mode: &mode})
	if err != nil {
		return err
	}
	*attr = now
	fs.invalidateAttr(attr.Ino)
	return nil
}

// killSetgidOf is killSetgid for an open file.
func (fs *fileSystem) killSetgidOf(ctx context.Context, who *gofuse.InHeader, h *fileHandle) error {
	attr, err := h.Attr(ctx)
	if err != nil {
		return err
	}
	return fs.killSetgid(ctx, who, &attr)
}

// losesSetgid reports whether a file has a setgid bit that this program's write clears, and that
// the leader would leave. If the mount cannot see the program, the bit goes.
func (fs *fileSystem) losesSetgid(who *gofuse.InHeader, attr *dfs.Attr) bool {
	if !attr.IsFile() || attr.Mode&(setgid|groupExec) != setgid || who.Gid == attr.GID {
		return false
	}
	text, err := readProc(who.Pid, "status")
	return err != nil || isStranger(text, attr.GID)
}

// isStranger reports whether /proc/PID/status shows a thread that is not in a group and lacks
// CAP_FSETID.
func isStranger(status []byte, gid uint32) bool {
	const fsetid = 1 << 4
	caps, err := strconv.ParseUint(string(bytes.TrimSpace(statusField(status, "CapEff"))), 16, 64)
	if err != nil || caps&fsetid != 0 {
		return false
	}
	return !slices.Contains(groupsIn(status), gid)
}

// groupsIn returns the supplementary groups of a thread, from its /proc/PID/status.
func groupsIn(status []byte) (groups []uint32) {
	for _, b := range bytes.Fields(statusField(status, "Groups")) {
		if gid, err := strconv.ParseUint(string(b), 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}
	return groups
}

func statusField(status []byte, name string) []byte {
	_, rest, _ := bytes.Cut(status, []byte("\n"+name+":"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return line
}
