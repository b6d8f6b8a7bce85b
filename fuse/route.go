package fuse

import (
	"dfs"
)

// A route is the kernel's node for a hidden folder, or for a folder in one.
//
// Many paths lead to a folder of a snapshot: two through each folder above it. The kernel keeps a folder in one place, and
// would move it from path to path under the programs that read it. So each path has a node of its own.
//
// The node is the bits 11, the slot, a bit for the short name, the depth below the hidden folder in 7 bits, and the inode
// in 40 bits. So it needs no table, and a later process understands it too. What does not fit has its number as its node.
type route uint64

const (
	routeBits  route = 0b11 << 62
	routeShort route = 1 << 47
	routeStep  route = 1 << 40
	routeDepth       = routeShort - routeStep
)

func isRoute(node uint64) bool { return route(node)&routeBits == routeBits }

// isAlias reports whether a node is a stand-in or a route. No invalidation of its inode reaches such a node.
func isAlias(node uint64) bool { return node&(1<<62) != 0 }

// isShortFolder reports whether a node is a hidden folder under its short name.
func isShortFolder(node uint64) bool {
	return route(node)&(routeBits|routeShort|routeDepth) == routeBits|routeShort
}

func (r route) ino() dfs.Ino { return dfs.Ino(r &^ (1<<62 | routeShort | routeDepth)) }

// to returns the node of a hidden folder at the depth of r.
func (r route) to(ino dfs.Ino) uint64 {
	if route(ino.Real()) >= routeStep {
		return uint64(ino)
	}
	return uint64(routeBits | route(ino) | r&(routeShort|routeDepth))
}

// routeTo returns the node of a hidden folder that the kernel finds at an entry.
func (fs *fileSystem) routeTo(e entry, ino dfs.Ino) uint64 {
	switch above := route(e.folder); {
	case isRoute(e.folder) && above&routeDepth != routeDepth:
		return (above + routeStep).to(ino)
	case inShortTrash(e.folder): // at any depth, because a removal there must free nothing
		return above.to(ino)
	case fs.ino(e.folder).IsHidden():
		return fs.node(ino)
	case e.name == dfs.SnapshotsName || e.name == dfs.TrashName:
		return routeShort.to(ino)
	}
	return route(0).to(ino)
}

// above returns the node above r. parent is the folder that a listing of r names.
func (r route) above(fs *fileSystem, parent dfs.Ino) uint64 {
	switch ino := r.ino(); {
	case r&routeDepth == 0:
		return fs.node(ino.Real())
	case r&routeDepth == routeStep && ino.InSnapshot():
		return (r - routeStep).to(ino.In(dfs.SlotSnapshots))
	default:
		return (r - routeStep).to(parent.In(ino.Slot()))
	}
}
