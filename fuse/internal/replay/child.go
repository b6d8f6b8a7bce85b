package replay

import (
	"encoding/binary"
	"encoding/gob"
	"errors"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// childName is the first argument of the child, which is the program of the mount.
const childName = "dfs-replay"

// call is what the child is to do.
type call uint8

// The child has one folder and one file open, both with O_PATH, which raises no event.
const (
	enter        call = iota + 1 // the mount at Name
	leave                        // the mount
	openFolder                   // Node
	openByHandle                 // Node, as the file
	openByName                   // Name in the folder, as the file. It fails with ESTALE unless that is Node

	create // Name in the folder: IN_CREATE
	remove // Name in the folder: IN_DELETE
	rename // Name in the folder to NewName there, or with Across in the folder that is open as the file: IN_MOVED_FROM, IN_MOVED_TO

	modify     // the file: IN_MODIFY
	closeWrite // the file: IN_OPEN, IN_CLOSE_WRITE
	attrib     // the file: IN_ATTRIB
)

// order is a call with its arguments. The child answers with an errno.
type order struct {
	Call          call
	Name, NewName string
	IsDir, Across bool
	Node          uint64
	Generation    uint32
}

// marker is an extended attribute that no file has. The kernel checks no file's permissions for such a name.
const marker = "trusted.dfs.replay"

// RunChild reports whether this process is the child of a mount. If so, it has carried out orders until the mount had no more.
func RunChild() bool {
	if len(os.Args) == 0 || os.Args[0] != childName {
		return false
	}
	runtime.LockOSThread() // the mount knows one thread
	orders, answers := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdin)
	c := child{folder: -1, file: -1}
	for answer := uint32(unix.Gettid()); answers.Encode(answer) == nil; {
		var o order
		if orders.Decode(&o) != nil {
			break
		}
		errno, _ := errors.AsType[unix.Errno](c.do(&o))
		answer = uint32(errno)
	}
	return true
}

// child is the descriptors of the child; -1: none. Its working folder is the mount's root.
type child struct{ folder, file int }

// do returns nil or an errno.
func (c *child) do(o *order) (err error) {
	switch o.Call {
	case enter:
		if err := unix.Chdir(o.Name); err != nil {
			return err
		}
		_, _ = unix.Getxattr(".", marker, nil) // shows the mount that this is its root, and that it knows this thread
		return nil
	case leave:
		release(&c.file)
		release(&c.folder)
		return unix.Chdir("/")
	case openFolder:
		release(&c.folder)
		c.folder, err = unix.OpenByHandleAt(unix.AT_FDCWD, handleOf(o), unix.O_PATH)
		return err
	case openByHandle:
		release(&c.file)
		c.file, err = unix.OpenByHandleAt(unix.AT_FDCWD, handleOf(o), unix.O_PATH)
		return err
	case openByName:
		return c.openByName(o)
	case create:
		if o.IsDir {
			return unix.Mkdirat(c.folder, o.Name, 0)
		}
		return unix.Mknodat(c.folder, o.Name, unix.S_IFREG, 0)
	case remove:
		if o.IsDir {
			return unix.Unlinkat(c.folder, o.Name, unix.AT_REMOVEDIR)
		}
		return unix.Unlinkat(c.folder, o.Name, 0)
	case rename:
		target := c.folder
		if o.Across {
			target = c.file
		}
		return unix.Renameat2(c.folder, o.Name, target, o.NewName, unix.RENAME_NOREPLACE)
	case modify:
		return unix.UtimesNano(c.path(), []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Nsec: unix.UTIME_NOW}})
	case closeWrite:
		fd, err := unix.Open(c.path(), unix.O_WRONLY|unix.O_NONBLOCK, 0) // it does not wait for the holder of an F_SETLEASE
		if err == nil {
			release(&fd)
		}
		return err
	case attrib:
		return unix.Removexattr(c.path(), marker) // unlike utimensat(2), it needs no attributes in its reply
	}
	return unix.EINVAL
}

// openByName opens no inode but the ordered one. So it crosses no mount point, behind which no script would answer.
func (c *child) openByName(o *order) error {
	release(&c.file)
	fd, err := unix.Openat2(c.folder, o.Name, &unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_BENEATH})
	if err != nil {
		return err
	}
	want := handleOf(o)
	if got, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH); err != nil || string(got.Bytes()) != string(want.Bytes()) {
		release(&fd)
		return unix.ESTALE
	}
	c.file = fd
	return nil
}

// path leads to the file without a lookup, and does not follow it if it is a symlink.
func (c *child) path() string { return "/proc/self/fd/" + strconv.Itoa(c.file) }

func release(fd *int) {
	if *fd >= 0 {
		unix.Close(*fd)
	}
	*fd = -1
}

// handleOf returns the file handle of a node (fs/fuse/inode.c, fuse_encode_fh).
func handleOf(o *order) unix.FileHandle {
	const kind = 0x81 // FILEID_INO64_GEN
	b := binary.NativeEndian.AppendUint32(nil, uint32(o.Node>>32))
	b = binary.NativeEndian.AppendUint32(b, uint32(o.Node))
	return unix.NewFileHandle(kind, binary.NativeEndian.AppendUint32(b, o.Generation))
}
