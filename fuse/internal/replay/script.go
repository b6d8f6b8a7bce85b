package replay

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/fuse/internal/device"
)

// throwaway is the node of all that a script makes up: a stand-in for inode 0, which each version of the mount can forget.
// Each order has its own generation, so the kernel takes it for a new inode, and the last one for a bad one. The kernel may cache
// nothing of it.
const throwaway = 1 << 62

// noFile is the handle of each file that the child opens. The mount ignores its release.
const noFile = 1<<64 - 1

// Requests of the kernel's protocol.
const (
	opLookup      = 1
	opGetAttr     = 3
	opSetAttr     = 4
	opMknod       = 8
	opMkdir       = 9
	opUnlink      = 10
	opOpen        = 14
	opWrite       = 16
	opGetXattr    = 22
	opRemoveXattr = 24
	opOpenDir     = 27
	opReadDir     = 28
	opReadDirPlus = 44
	opRename2     = 45
)

// refused fails a call and has no other effect. After most other errors of a lookup, the kernel drops the name and the mounts below it.
const refused = gofuse.Status(unix.ENOMEM)

// script is an order, and what the mount needs to answer its requests.
type script struct {
	order
	lies     []entry       // Name and NewName, if it lies about them
	ino      dfs.Ino       // of the event
	patience time.Duration // for true attributes
	answered atomic.Bool   // the kernel has got the throwaway node, or has asked for the marker
}

// Screen sees each request before the mount does. If it takes the request, it returns the status and the body of the reply.
func (r *Replayer) Screen(request []byte) (body []byte, status gofuse.Status, taken bool) {
	h := (*gofuse.InHeader)(unsafe.Pointer(&request[0]))
	child := r.child.Load()
	switch {
	case h.NodeId != throwaway && (child == nil || h.Pid != child.ID):
		return nil, 0, false
	case !device.WantsReply(request) || h.Opcode == device.CodeRelease || h.Opcode == device.CodeReleaseDir:
		return nil, 0, false
	case h.Opcode == opWrite: // the child never writes, but the kernel may write back another program's pages in its name
		return nil, 0, false
	case child == nil || h.Pid != child.ID:
		return nil, gofuse.Status(unix.ESTALE), true
	}
	if s := r.script.Load(); s != nil {
		return r.answer(s, h, request[device.InHeaderLen:])
	}
	// It is an earlier child in its last call, unless another thread has got that number.
	return nil, refused, child.MayRun()
}

// answer is Screen for a request of the child. It leaves only reads to the mount.
func (r *Replayer) answer(s *script, h *gofuse.InHeader, args []byte) (body []byte, status gofuse.Status, taken bool) {
	isReal := h.NodeId != throwaway
	switch op := h.Opcode; {
	case op == opGetXattr:
		return s.getXattr(h, nameIn(args, unsafe.Sizeof(gofuse.GetXAttrIn{})-unsafe.Sizeof(*h)))
	case s.lies == nil && s.Call <= openByName: // the call is a walk like that of any program
		if op == opLookup && nameIn(args, 0) == "." {
			return nil, gofuse.ENOENT, true // the kernel does not know the inode of a handle, so nobody watches it
		}
		reads := op == opLookup || op == opGetAttr || op == opOpenDir || op == opReadDir || op == opReadDirPlus
		return nil, refused, !reads || !isReal
	case op == opGetAttr || op == opSetAttr && s.Call == modify:
		out := &gofuse.AttrOut{Attr: s.attr()}
		if isReal && op == opSetAttr {
			r.gate.setting.Store(uint64(s.ino))
		}
		if isReal && !r.cfg.Mount.Attributes(h, out, s.patience) {
			return nil, refused, true
		}
		return bytesOf(out), gofuse.OK, true
	case op == opLookup:
		body, status = r.lookup(s, h, nameIn(args, 0))
		return body, status, true
	case s.Call == create && (op == opMknod || op == opMkdir):
		return s.entry(), gofuse.OK, true
	case s.Call == remove && (op == opUnlink || op == device.CodeRmdir), s.Call == rename && op == opRename2:
		// Without a lookup, the kernel has taken the name from its cache, and would count a real inode as removed.
		if s.answered.Load() {
			return nil, gofuse.OK, true
		}
	case s.Call == closeWrite && op == opOpen:
		return bytesOf(&gofuse.OpenOut{Fh: noFile, OpenFlags: gofuse.FOPEN_DIRECT_IO | gofuse.FOPEN_KEEP_CACHE | gofuse.FOPEN_NOFLUSH}), gofuse.OK, true
	case s.Call == closeWrite && op == device.CodeFlush, s.Call == attrib && op == opRemoveXattr:
		return nil, gofuse.OK, true
	}
	return nil, refused, true
}

// getXattr gives no ACL, because the kernel would cache it. After EACCES it lets root pass by its capabilities.
func (s *script) getXattr(h *gofuse.InHeader, name string) (body []byte, status gofuse.Status, taken bool) {
	switch {
	case name == dfs.XattrAccessACL || name == dfs.XattrDefaultACL:
		return nil, gofuse.EACCES, true
	case s.Call == enter && name == marker && h.NodeId == gofuse.FUSE_ROOT_ID:
		s.answered.Store(true)
		return nil, gofuse.ENODATA, true
	}
	return nil, gofuse.ENODATA, h.NodeId == throwaway // a security module may ask for the label of a real inode
}

// lookup tells the lie: the name is as it was before the change.
func (r *Replayer) lookup(s *script, h *gofuse.InHeader, name string) ([]byte, gofuse.Status) {
	i := slices.IndexFunc(s.lies, func(e entry) bool {
		node, _ := r.cfg.Mount.Handle(e.folder)
		return h.NodeId == node && name == e.name
	})
	if i < 0 || !r.names.deny(s.lies[i]) {
		return nil, refused
	}
	if s.Call == create || i == 1 {
		return nil, gofuse.ENOENT
	}
	s.answered.Store(true)
	return s.entry(), gofuse.OK
}

func (s *script) entry() []byte {
	return bytesOf(&gofuse.EntryOut{NodeId: throwaway, Generation: uint64(s.Generation), Attr: s.attr()})
}

// attr returns the attributes of the throwaway node. Only root may use it.
func (s *script) attr() gofuse.Attr {
	if s.IsDir {
		return gofuse.Attr{Ino: uint64(s.ino), Mode: unix.S_IFDIR, Nlink: 2}
	}
	return gofuse.Attr{Ino: uint64(s.ino), Mode: unix.S_IFREG, Nlink: 1}
}

// nameIn returns the name at an offset of a request's arguments.
func nameIn(args []byte, off uintptr) string {
	name, _, _ := bytes.Cut(args[min(int(off), len(args)):], []byte{0})
	return string(name)
}

func bytesOf[T any](reply *T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(reply)), unsafe.Sizeof(*reply))
}
