package objects

import (
	"cmp"
	"context"
	"errors"

	"dfs"
	"dfs/meta"
	"dfs/meta/duty"
	"dfs/meta/group"
	"dfs/meta/keys"
	"dfs/object"
	"dfs/proto/metapb"
)

// Transition hands objects to the leader's aging. A file with a second name stays, because the rule may not concern that one.
// EACCES says that the user cannot read some of the objects. The others move all the same.
func (s *Service) Transition(ctx context.Context, req *metapb.TransitionRequest) (*metapb.TransitionReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	scope, err := l.scope(req.Session, req.Scope)
	if err = cmp.Or(err, group.Bound("keys", len(req.Keys), object.PageMax)); err != nil {
		return nil, err
	}
	layout := object.StorageClassesOf(l.group.Map())[req.Class]
	if layout == 0 || scope.Snapshot != "" {
		return &metapb.TransitionReply{Errno: uint32(dfs.EINVAL)}, nil
	}
	var files []dfs.Attr
	var closed error
	err = l.inBucket(ctx, l.readLong, scope, func(k *keys.Bucket) error {
		if session, _, err := k.V.Session(dfs.SessionID(req.Session)); err != nil || session.Restrict&dfs.ReadOnly != 0 {
			return duty.OrErrno(err, dfs.EROFS)
		}
		files, closed = nil, nil
		for _, x := range req.Keys {
			o, err := k.Find(x.Key[:min(len(x.Key), object.KeyMax)], object.VersionID(x.Version), 0)
			if a := o.Attr; err == nil && a.IsFile() && a.Nlink <= 1 && uint64(a.Ino) == x.Ino && a.Written == x.Written {
				if k.MayAge(x.Key, &a, layout) {
					files = append(files, a)
				}
			} else if errors.Is(err, dfs.EACCES) {
				closed = err
			} else if meta.FailureOf(err) != nil {
				return err
			}
		}
		return nil
	})
	for i := 0; i < len(files) && err == nil; i++ {
		l.cfg.Age(&files[i], layout)
	}
	errno, err := duty.Verdict(cmp.Or(err, closed))
	return &metapb.TransitionReply{Errno: errno}, err
}

// noteStored tells listed objects the layout of their first bytes. With whole, one with several layouts gets none, so that a
// sweep finishes an interrupted move.
func (l *Leader) noteStored(ctx context.Context, list []*metapb.ListedKey, whole bool) error {
	return l.readLong(ctx, func(v meta.View) (err error) {
		for i := 0; i < len(list) && err == nil; i++ {
			if k := list[i]; k.Size > 0 {
				k.Stored, err = storedAs(v, dfs.Ino(k.Ino), whole)
			}
		}
		return err
	})
}

func storedAs(v meta.View, file dfs.Ino, whole bool) (layout uint32, _ error) {
	err := v.EachExtentOf(file, func(e dfs.Extent) error {
		own := uint32(e.Chunk.Layout())
		if layout = cmp.Or(layout, own); layout != own {
			layout = 0
		} else if whole {
			return nil
		}
		return dfs.EEXIST // ends the scan
	})
	return layout, meta.FailureOf(err)
}
