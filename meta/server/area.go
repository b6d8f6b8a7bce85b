package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/lease"
	"dfs/meta/repair"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// A certificate can be limited to an area. The masters then refuse all inodes outside it: the guard those that a request
// names, the view of the state those that a reply would have, and the state itself those that a change concerns.

// Times and bounds of numbering an area.
const (
	areaLook  = 1 << 16          // names that one look finds
	areaBatch = 256              // inodes in one command
	areaEvery = 10 * time.Second // between looks at all areas
	areaRetry = time.Second      // after an error
	areaBytes = 4 << 20          // that are rewritten at once
)

// areas numbers what new areas contain.
type areas struct {
	kick     wait.Kick
	numbered atomic.Uint64 // inodes, since this master leads
	open     worklist[dfs.Ino]
	empty    sync.Map // areas that had no entry when this leader made them, until their first count
}

// beginArea makes a folder an area, unless it was one. numbered says that the area is ready.
func (l *leadership) beginArea(ctx context.Context, folder dfs.Ino) (was, numbered bool, err error) {
	defer func() {
		if !numbered && err == nil {
			l.areas.open.add(folder)
			l.areas.kick.Wake()
		}
	}()
	err = l.s.read(ctx, func(v meta.View) (err error) {
		was, numbered, err = v.Area(folder)
		return err
	})
	if err != nil || was {
		return was, numbered, err
	}
	if err := l.need(ctx, meta.LevelOf(&meta.PutArea{})); err != nil {
		return false, false, l.s.failure(err)
	}
	if _, err := areaOfFolder(ctx, l, folder); status.Code(err) == codes.InvalidArgument {
		l.leases.FlushAll(ctx) // a mount may just have made it
	}
	r, err := l.putArea(ctx, &meta.PutArea{Ino: folder})
	if err == nil && r.Errno == dfs.OK && r.Attr.Size == 0 { // what comes from now on gets its number
		if r, err = l.putArea(ctx, &meta.PutArea{Ino: folder, Done: true}); err == nil && r.Errno == dfs.OK {
			if l.s.node.Level() < 9 {
				l.areas.empty.Store(folder, true)
			}
			return false, true, nil
		}
	}
	switch {
	case r.Errno == dfs.EBUSY:
		err = rpc.Unavailable("another folder is being prepared: try again later")
	case r.Errno != dfs.OK:
		err = status.Errorf(codes.InvalidArgument, "inode %d: %v: want a folder below the root", folder, r.Errno)
	}
	return false, false, l.s.failure(err)
}

// putArea proposes a change of numbers, while no session has a lease on the inodes.
func (l *leadership) putArea(ctx context.Context, op *meta.PutArea) (meta.Reply, error) {
	inos := []dfs.Ino{op.Ino}
	for _, e := range op.Entries {
		inos = append(inos, e.Ino)
	}
	if err := l.leases.ChangeKeeping(ctx, 0, inos, slices.Sorted(slices.Values(inos)), false); err != nil {
		return meta.Reply{}, err
	}
	defer l.leases.Done(inos, false)
	replies, err := l.s.node.ProposeIn(ctx, l.term, []meta.Command{{Time: l.s.now(), Op: op}})
	if err != nil {
		return meta.Reply{}, err
	}
	return replies[0], nil
}

// numberAreas finishes the areas that an admin has begun.
func (l *leadership) numberAreas() {
	for looked := (time.Time{}); l.ctx.Err() == nil; {
		var err error
		if time.Since(looked) >= areaEvery {
			looked = time.Now()
			var open []dfs.Ino
			err = l.s.node.Read(l.ctx, func(v meta.View) (err error) {
				open, err = v.OpenAreas()
				return err
			})
			l.areas.open.add(open...)
		}
		for _, folder := range l.areas.open.take() {
			open := false
			failure := l.s.node.Read(l.ctx, func(v meta.View) error {
				is, numbered, err := v.Area(folder)
				open = is && !numbered
				return err
			})
			if open {
				failure = l.numberArea(folder)
			}
			if err = errors.Join(err, failure); failure != nil {
				l.areas.open.add(folder)
			}
		}
		delay := areaEvery
		if err != nil {
			l.log("cannot prepare a folder for a quota or for certificates of its own yet", err)
			delay = areaRetry
		}
		l.areas.kick.Wait(l.ctx, delay)
	}
}

// numberArea numbers what an area contains, until nothing is left that programs have moved meanwhile. Then it rewrites
// what shares records with files outside.
func (l *leadership) numberArea(folder dfs.Ino) error {
	for {
		var found []meta.Entrance
		err := l.s.node.Frozen(func(v meta.View) (err error) {
			found, err = v.Unnumbered(folder, areaLook)
			return err
		})
		if err != nil {
			return err
		}
		if len(found) == 0 {
			break
		}
		for len(found) > 0 {
			n := min(len(found), areaBatch)
			if r, err := l.putArea(l.ctx, &meta.PutArea{Ino: folder, Entries: found[:n]}); err != nil || r.Errno != dfs.OK {
				return orErrno(err, r.Errno)
			}
			l.areas.numbered.Add(uint64(n))
			found = found[n:]
		}
	}
	if err := l.unpackArea(folder); err != nil {
		return err
	}
	r, err := l.putArea(l.ctx, &meta.PutArea{Ino: folder, Done: true})
	return orErrno(err, r.Errno)
}

func orErrno(err error, errno dfs.Errno) error {
	if err != nil {
		return err
	}
	return errno.Err()
}

// unpackArea writes those bytes again that share a record with other files. A record has bytes of one area only from
// then on.
func (l *leadership) unpackArea(folder dfs.Ino) (err error) {
	var mover Mover
	defer func() {
		if mover != nil {
			err = errors.Join(err, mover.Close())
		}
	}()
	var list []dfs.FileExtent
	size := uint64(0)
	gather := func() error {
		if len(list) == 0 {
			return nil
		}
		if mover == nil {
			if mover, err = l.s.openMover(l.ctx); err != nil {
				return err
			}
		}
		err := mover.Gather(l.ctx, list)
		list, size = nil, 0
		return err
	}
	err = l.s.node.Frozen(func(v meta.View) error {
		return v.EachPacked(folder, func(e dfs.FileExtent) error {
			if size+uint64(e.Len) > areaBytes || len(list) == repair.GatherPieces {
				if err := gather(); err != nil {
					return err
				}
			}
			list, size = append(list, e), size+uint64(e.Len)
			return l.ctx.Err()
		})
	})
	if err != nil {
		return err
	}
	return gather()
}

// namesInode is a request about an inode.
type namesInode interface{ GetIno() uint64 }

// namesFolder is a request about a name in a folder.
type namesFolder interface{ GetParent() uint64 }

// confine refuses a request of a mount that is limited to an area, if it is about an inode outside. Such a request
// recalls no lease of another session.
func (s *Server) confine(area dfs.Ino, req any) error {
	var inos []dfs.Ino
	if r, ok := req.(namesInode); ok {
		inos = append(inos, dfs.Ino(r.GetIno()))
	}
	if r, ok := req.(namesFolder); ok {
		inos = append(inos, dfs.Ino(r.GetParent()))
	}
	return s.inside(area, inos)
}

// inside refuses inodes outside an area. It lets inodes pass that do not exist yet, because a client makes some in memory.
func (s *Server) inside(area dfs.Ino, inos []dfs.Ino) error {
	if area == 0 || len(inos) == 0 {
		return nil
	}
	return s.failure(s.node.LocalRead(func(v meta.View) error {
		v = v.Within(area)
		for _, ino := range inos {
			if ino.IsLockName() {
				return status.Error(codes.PermissionDenied, "the certificate of this mount is limited to a folder: it cannot lock names of the whole cluster")
			}
			if _, err := v.GetAttr(ino); errors.Is(err, dfs.EACCES) {
				return status.Errorf(codes.PermissionDenied, "the certificate of this mount is limited to a folder, and inode %d is outside", ino)
			} else if _, err := verdict(err); err != nil {
				return err
			}
		}
		return nil
	}))
}

// confineCommands is confine for changes.
func (m *mutation) confine(ctx context.Context) error {
	area := rpc.Identity(ctx).Area
	if area == 0 {
		return nil
	}
	_, _, inos := lease.Footprint(m.commands)
	for i := range m.commands {
		switch op := m.commands[i].Op.(type) {
		case *meta.SetLock:
			inos = append(inos, op.Ino)
		case *meta.PutLocks:
			inos = append(inos, op.Ino)
		}
	}
	return m.l.s.inside(area, inos)
}

// MayUse says what a mount may read of a chunk that is limited to an area.
func (s *Server) MayUse(_ context.Context, req *metapb.MayUseRequest) (*metapb.MayUseReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	l.mu.Lock()
	var sessions []dfs.SessionID
	for id, f := range l.open {
		if f.caller.Role == auth.Mount && f.caller.ID == req.Certificate {
			sessions = append(sessions, id)
		}
	}
	l.mu.Unlock()
	out := &metapb.MayUseReply{}
	chunk := dfs.ChunkID(req.Chunk)
	err := s.node.LocalRead(func(v meta.View) error {
		out.Writes, out.Records = false, nil
		for _, id := range sessions {
			writes, err := v.Writes(id, chunk)
			if err != nil || writes {
				out.Writes = writes
				return err
			}
		}
		if unfinished, err := v.Unfinished(dfs.Ino(req.Ino)); err != nil || unfinished || req.Ino == 0 {
			return err
		}
		list, _, err := v.Within(dfs.Ino(req.Area)).Extents(dfs.Ino(req.Ino), req.At, extentsMax)
		if _, err := verdict(err); err != nil {
			return err
		}
		for _, e := range list {
			if e.Chunk == chunk {
				out.Records = append(out.Records, e.Record)
			}
		}
		return nil
	})
	return out, s.failure(err)
}

// knowsAreas refuses a mount of an older version where there are areas: it would move files from one to another in memory.
// A mount knows areas if it has a certificate or understands quotas.
func (s *Server) knowsAreas(ctx context.Context, understands uint32) error {
	if understands&uint32(metapb.Feature_FEATURE_QUOTAS) != 0 || rpc.Identity(ctx).Role != auth.Stranger || len(s.certs.Ring().All()) == 0 {
		return nil
	}
	has := false
	err := s.read(ctx, func(v meta.View) (err error) {
		has, err = v.HasAreas()
		return err
	})
	if err == nil && has {
		err = status.Error(codes.FailedPrecondition, "this cluster has folders with quotas or certificates of their own, which this version of the client does not know: update dfs-mount")
	}
	return err
}

// openArea explains why no session is opened for a certificate that is limited to an area.
func openArea(errno dfs.Errno) error {
	switch errno {
	case dfs.ENOENT:
		return status.Error(codes.FailedPrecondition, "the folder is gone that the certificate of this mount is limited to: join with a new token of 'dfs auth token'")
	case dfs.EAGAIN:
		return rpc.Unavailable("the folder that the certificate of this mount is limited to is not ready yet")
	}
	return fmt.Errorf("open a session: %w", errno)
}
