package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/proto/adminpb"
)

// WhereMax is how many extents one request asks for.
const WhereMax = 1000

// AskWhere asks through the mount that the path is on. If that does not work, it asks the masters itself.
func (g *Env) AskWhere(ctx context.Context, path string, fromRoot bool, off uint64, limit uint32) (*adminpb.WhereReply, error) {
	byMount := ErrNotByMount
	if !fromRoot {
		var reply *adminpb.WhereReply
		if reply, byMount = g.whereByMount(ctx, path, off, limit); byMount == nil {
			return reply, nil
		}
		if !errors.Is(byMount, ErrNotByMount) && !errors.Is(byMount, unix.EACCES) {
			return nil, byMount
		}
	}
	t, err := g.Resolve(ctx, path, fromRoot)
	if err != nil {
		return nil, err
	}
	reply, err := Call(ctx, g.Admin, path, adminpb.AdminClient.Where, &adminpb.WhereRequest{Path: t.Path, Ino: uint64(t.Ino), Off: off, Limit: limit})
	switch {
	case NotAllowed(err) && !errors.Is(byMount, ErrNotByMount):
		return nil, byMount
	case err == nil && reply.Errno != 0:
		err = fmt.Errorf("%s: %w", path, dfs.Errno(reply.Errno))
	}
	return reply, err
}

// whereByMount asks for some extents at a time, as many as a mount can return.
func (g *Env) whereByMount(ctx context.Context, path string, off uint64, limit uint32) (*adminpb.WhereReply, error) {
	var all *adminpb.WhereReply
	for limit = cmp.Or(limit, WhereMax); ; {
		reply := &adminpb.WhereReply{}
		question := &adminpb.Question{About: &adminpb.Question_Where{Where: &adminpb.WhereRequest{Off: off, Limit: limit}}}
		if err := g.Ask(ctx, path, question, reply); err != nil {
			return nil, err
		}
		n := len(reply.Extents)
		if all == nil {
			all = reply
		} else {
			all.Extents, all.More = append(all.Extents, reply.Extents...), reply.More
		}
		if !reply.More || n == 0 || uint32(n) >= limit {
			return all, nil
		}
		off, limit = reply.Extents[n-1].Off+uint64(reply.Extents[n-1].Len), limit-uint32(n)
	}
}

// TypeText names the type in a mode.
func TypeText(mode uint32) string {
	switch mode & dfs.TypeMask {
	case dfs.TypeDir:
		return "folder"
	case dfs.TypeFile:
		return "file"
	case dfs.TypeLink:
		return "symlink"
	}
	return "special"
}
