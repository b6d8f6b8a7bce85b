package history

import (
	"context"
	"path"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/base/subtree"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/meta/history/exposure"
	"dfs/meta/history/exposure/ways"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// Witness looks for a new reader of the files that a target had in a snapshot: see package exposure. The guide may be nil.
func Witness(ctx context.Context, v meta.View, snapshot uint64, place meta.Target, guide query.Guide) (*exposure.Witness, error) {
	s, err := v.Snapshot(snapshot)
	if err != nil {
		return nil, err
	}
	list, err := ways.Of(v, place.Path(), ways.Moment{Snapshot: &s, Kept: true})
	if err != nil {
		return nil, err
	}
	return query.Witness(v, snapshot, place, exposure.AudienceOf(list), guide, ctx.Err)
}

// Ways lists the ways of a folder for a command that looks for a witness by itself. A limited certificate learns only of those
// within its limit, and only root learns of buckets and of the names of keys.
func (k *Keeper) Ways(ctx context.Context, cred dfs.Cred, folder dfs.Ino, req *adminpb.WaysRequest) (*adminpb.WaysReply, error) {
	caller, out := rpc.Identity(ctx), &adminpb.WaysReply{}
	var list []exposure.Way
	var top, at string
	err := k.group.ReadLong(ctx, func(v meta.View) (err error) {
		if err := v.Within(caller.Area).Access(cred, folder, access.Exec); err != nil {
			return err
		}
		if top, err = v.Path(max(caller.Area, dfs.RootIno)); err != nil {
			return err
		}
		if at, err = v.Path(folder); err != nil {
			return err
		}
		since := ways.MomentOf(k.group.Map(), req.SinceNanos, req.SinceSnapshot)
		list, err = ways.Of(v, path.Join(at, path.Clean("/"+string(req.Missing))), since)
		return err
	})
	if err != nil {
		return nil, err
	}
	at, inside := subtree.Below(top, at)
	if !inside {
		return nil, dfs.ESTALE
	}
	out.Path = []byte(at)
	skip, room := req.Skip, leader.UserAnswerMax-len(at)-100
	for _, w := range list {
		if w.Path, inside = subtree.Below(top, w.Path); !inside || w.Kind == exposure.Guests && !access.IsRoot(&cred) {
			continue
		}
		if w.Kind == exposure.Key && !access.IsRoot(&cred) {
			w.Name = ""
		}
		if skip > 0 {
			skip--
			continue
		}
		x := w.Encode()
		if room -= proto.Size(x) + 5; room < 0 {
			out.More = true
			break
		}
		out.Ways = append(out.Ways, x)
	}
	return out, nil
}
