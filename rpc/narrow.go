package rpc

import (
	"context"
	"math"
	"sync/atomic"

	"dfs"
	"dfs/auth"
)

// The certificate of a node opens no folder. Its area differs from call to call: it is that of the call's session.

// NoArea is the area of a node in a call that names none of its sessions. No inode is in it.
const NoArea = dfs.Ino(math.MaxUint64)

// A Narrower is a Guard that knows the sessions of nodes.
type Narrower interface {
	// AreaOf returns the area that a node has in a request, or NoArea.
	AreaOf(node auth.Identity, req any) dfs.Ino
}

type areaKey struct{}

// withArea gives the call of a node a place for its area, which is known once the request is read.
func withArea(ctx context.Context) context.Context {
	if Certified(ctx).Role != auth.Node {
		return ctx
	}
	area := new(atomic.Uint64)
	area.Store(uint64(NoArea))
	return context.WithValue(ctx, areaKey{}, area)
}

// narrow finds the area of a node in a request, and notes it for the handler.
func narrow(ctx context.Context, guard Guard, node auth.Identity, req any) dfs.Ino {
	area := NoArea
	if n, ok := guard.(Narrower); ok {
		area = n.AreaOf(node, req)
	}
	if place, ok := ctx.Value(areaKey{}).(*atomic.Uint64); ok {
		place.Store(uint64(area))
	}
	return area
}

func areaOf(ctx context.Context) dfs.Ino {
	if place, ok := ctx.Value(areaKey{}).(*atomic.Uint64); ok {
		return dfs.Ino(place.Load())
	}
	return NoArea
}
