package history

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/transfer/omission"
	"dfs/meta"
	"dfs/meta/history/delta"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/proto/adminpb"
)

// This file compares old versions of paths.

const differencesMax = 256 // of one message

// Diff lists what has changed below a path.
func (k *Keeper) Diff(req *adminpb.DiffRequest, out adminpb.Admin_DiffServer) error {
	ctx := out.Context()
	late, differs := "", false
	if req.To == 0 {
		late = k.term.Flush(ctx)
	}
	reply := &adminpb.DiffReply{}
	var stay map[string]bool
	var unknown omission.Report
	var gone error
	if req.Plan {
		plan, done, err := k.planRestore(ctx, req.From, req.Target, false)
		if errno, failure := leader.Verdict(err); failure != nil || errors.Is(err, meta.ErrLeftOut) {
			return leader.RefusedFor(err)
		} else if errno == 0 { // else the differences say what is missing
			reply.Notes, reply.LeftOut, stay = plan.Notes, plan.Missed, plan.Stay
			if plan.witness != nil {
				reply.NewReaders = []string{plan.witness.String()}
			}
			gone, reply.Incomplete = plan.gone, plan.half
			done()
		}
	}
	err := k.group.ReadLong(ctx, func(v meta.View) error {
		from, old, fromErr := viewOfTarget(v, req.From, req.Target)
		to, now, toErr := viewOfTarget(v, req.To, req.Target)
		switch err, inNeither := cmp.Or(fromErr, toErr), old == nil && now == nil; {
		case err != nil:
			return err
		case inNeither && req.Plan:
			return fmt.Errorf("%w: see 'dfs log'", dfs.ENOENT)
		case inNeither:
			return dfs.ENOENT
		}
		return query.Changes(from, to, query.Difference{Old: old, New: now}, delta.Hints(v, req.From, req.To), ctx.Err, func(d query.Difference) error {
			if d.LeftOut && !req.Plan {
				unknown.Add(d.Path)
			}
			wasFolder := d.Old != nil && d.Old.IsDir()
			if d.LeftOut || stay[d.Path] && !wasFolder {
				return nil
			}
			differs = true
			if reply.Differences = append(reply.Differences, differenceToProto(d)); len(reply.Differences) < differencesMax {
				return nil
			}
			full := reply
			reply = &adminpb.DiffReply{}
			return out.Send(full)
		})
	})
	if err == nil && !differs { // no restore will follow, which would report the loss
		err = gone
	}
	if err != nil {
		return leader.RefusedFor(err)
	}
	if late != "" && req.Plan && !differs { // the caller would take the path for restored
		return errLate(late)
	} else if late != "" {
		reply.Notes = append(reply.Notes, "not compared, because they are not written back: the last changes of "+late)
	}
	if unknown.Count > 0 {
		reply.Notes = append(reply.Notes, "not compared, because a snapshot leaves them out: "+unknown.Error())
	}
	return out.Send(reply)
}

func errLate(mounts string) error {
	return status.Errorf(codes.FailedPrecondition, "the last changes of %s are not written back, and may concern this path: run the command again", mounts)
}

// viewOfTarget returns the view of a snapshot, or with 0 of today, and what it has at a target; nil: nothing.
func viewOfTarget(v meta.View, snapshot uint64, t *adminpb.Target) (meta.View, *dfs.Attr, error) {
	place, err := PlaceOf(v, t)
	if err != nil {
		return v, nil, err
	}
	attr, err := v.Walk(place.Folder, place.Below)
	if snapshot != 0 {
		if _, err := v.Snapshot(snapshot); err != nil {
			return v, nil, err
		}
		attr, err = v.Then(snapshot, place)
		v = v.At(snapshot)
	}
	if errors.Is(err, meta.ErrLeftOut) {
		return v, nil, err
	}
	if err != nil {
		_, failure := leader.Verdict(err)
		return v, nil, failure
	}
	return v, &attr, nil
}

func differenceToProto(d query.Difference) *adminpb.Difference {
	switch {
	case d.Old == nil:
		return &adminpb.Difference{Kind: "added", Path: []byte(d.Path), Mode: d.New.Mode}
	case d.New == nil:
		return &adminpb.Difference{Kind: "removed", Path: []byte(d.Path), Mode: d.Old.Mode}
	}
	return &adminpb.Difference{Kind: "changed", Path: []byte(d.Path), Mode: d.New.Mode}
}
