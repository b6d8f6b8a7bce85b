package check

import (
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/errand"
	"dfs/meta/store"
	"dfs/proto/metapb"
)

// tree checks the chunks of one file, or of all files in a folder tree.
func (c *checking) tree(ctx context.Context) error {
	r, err := c.readTree(ctx)
	switch errno := dfs.Errno(r.GetErrno()); {
	case err != nil:
		return err
	case errno == dfs.E2BIG:
		return status.Errorf(codes.FailedPrecondition, "more than %d chunks are below it: check everything, or smaller folders", checkPathMax)
	case errno != dfs.OK:
		return errno
	}
	c.sum.Files, c.sum.Total = r.Files, uint64(len(r.Steps))
	var chunks []dfs.ChunkID
	id := uint64(0)
	for _, step := range r.Steps {
		if id += step; id > c.req.After {
			chunks = append(chunks, dfs.ChunkID(id))
		}
	}
	for part := range slices.Chunk(chunks, pageOf(c.g.Map())) {
		m, page, err := c.records(part)
		if err != nil {
			return err
		}
		if err := c.chunks(ctx, m, page); err != nil {
			return err
		}
	}
	return nil
}

// readTree has a follower list the chunks of the request's tree.
func (c *checking) readTree(ctx context.Context) (*metapb.TreeRowsReply, error) {
	top := dfs.Attr{Ino: dfs.Ino(c.req.Ino)}
	if top.Ino == 0 {
		if err := c.g.Node().Frozen(func(v meta.View) (err error) { top, err = v.Resolve(dfs.Cred{}, c.req.Path); return err }); err != nil {
			return nil, err
		}
	}
	return errand.Run(ctx, c.g, func(ctx context.Context, follower metapb.ErrandClient, index uint64) (*metapb.TreeRowsReply, error) {
		return follower.TreeRows(ctx, &metapb.TreeRowsRequest{Index: index, Top: uint64(top.Ino)})
	}, func() (*metapb.TreeRowsReply, error) { return Rows{c.g}.tree(ctx, top.Ino) })
}

// TreeRows lists the chunks of the files in a tree.
func (r Rows) TreeRows(ctx context.Context, req *metapb.TreeRowsRequest) (*metapb.TreeRowsReply, error) {
	if err := errand.Accept(ctx, r.Group, req.Index); err != nil {
		return nil, err
	}
	r.Group.Logger().Debug("reading a tree for the leader", "ino", req.Top)
	return r.tree(ctx, dfs.Ino(req.Top))
}

func (r Rows) tree(ctx context.Context, top dfs.Ino) (*metapb.TreeRowsReply, error) {
	out, chunks := &metapb.TreeRowsReply{}, map[dfs.ChunkID]bool{}
	err := errand.Read(ctx, r.Group.Node(), func(rows meta.Reader, _ store.Position) error {
		v := meta.NewView(rows)
		return v.Tree(top, func(ino dfs.Ino, dir bool) error {
			if out.Files++; dir {
				return nil
			}
			return v.EachExtentOf(ino, func(e dfs.Extent) error {
				if chunks[e.Chunk] = true; len(chunks) > checkPathMax {
					return dfs.E2BIG
				}
				return nil
			})
		})
	})
	if errno, is := errors.AsType[dfs.Errno](err); is {
		return &metapb.TreeRowsReply{Errno: uint32(errno)}, nil
	}
	last := dfs.ChunkID(0)
	for _, id := range slices.Sorted(maps.Keys(chunks)) {
		out.Steps, last = append(out.Steps, uint64(id-last)), id
	}
	return out, err
}
