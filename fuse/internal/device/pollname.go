package device

import (
	"bytes"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// go-fuse answers each request about one name in the root itself, although it needs that name only if it mounts. So our
// readers pass these requests under another node, and programs can use the name like any other.
const (
	pollName   = ".go-fuse-epoll-hack\x00"
	maskedRoot = 0 // no node has this number
)

// maskRoot returns the request that the library gets. It changes only a copy, because the next process may read the original.
func (x *exchange) maskRoot() []byte {
	if h := x.header(); h.NodeId != gofuse.FUSE_ROOT_ID || h.Opcode == codeIoctl || !bytes.Contains(x.request[InHeaderLen:], []byte(pollName)) {
		return x.request
	}
	masked := &exchange{request: bytes.Clone(x.request)}
	masked.header().NodeId = maskedRoot
	return masked.request
}

// UnmaskRoot undoes maskRoot.
func UnmaskRoot(h *gofuse.InHeader) {
	if h.NodeId == maskedRoot {
		h.NodeId = gofuse.FUSE_ROOT_ID
	}
}
