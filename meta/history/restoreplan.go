package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/base/subtree"
	"dfs/meta"
	"dfs/meta/history/delta"
	"dfs/meta/history/exposure"
	"dfs/meta/history/exposure/ways"
	"dfs/meta/jobs/claims"
	"dfs/meta/query"
	"dfs/meta/tree/quota"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// PlaceOf returns the place of a target.
func PlaceOf(v meta.View, t *adminpb.Target) (meta.Target, error) {
	return v.TargetOf(max(dfs.Ino(t.GetFolder()), dfs.RootIno), string(t.GetPath()))
}

// recallWrites has the mounts write back the files of a target, or give those writes up. A file whose writes wait for space
// looks unchanged, and would get them after the restore.
func (k *Keeper) recallWrites(ctx context.Context, t *adminpb.Target) error {
	var page []dfs.Ino
	recall := func() error {
		_, err := k.term.Leases.Downgrade(ctx, 0, page)
		page = nil
		return err
	}
	return k.group.ReadLong(ctx, func(v meta.View) error {
		_, top, err := viewOfTarget(v, 0, t)
		if top == nil {
			return meta.FailureOf(err)
		}
		err = query.Tree(v, top.Ino, func(ino dfs.Ino, _ bool) error {
			if page = append(page, ino); len(page) < recoverPage {
				return nil
			}
			return recall()
		})
		if err != nil {
			return err
		}
		return recall()
	})
}

// restorePlan is a plan with what speaks against it.
type restorePlan struct {
	query.Plan
	witness *exposure.Witness
	half    bool  // see adminpb.DiffReply.Incomplete
	gone    error // the snapshot has files that cannot be read
}

// refuseReaders repeats the check of the command, because the folders may have changed while it asked its user.
func (p *restorePlan) refuseReaders(req *adminpb.RestoreRequest) error {
	if p.witness == nil || req.AllowNewReaders {
		return nil
	}
	return status.Error(codes.FailedPrecondition, p.witness.Refusal())
}

// noteStranded names the keys and buckets whose folders the restore removes. They must not follow a renamed folder back: it may
// have been cleaned for them.
func (p *restorePlan) noteStranded(v meta.View, snapshot uint64, place meta.Target) error {
	const namedMax = 20
	var stranded []string
	err := ways.EachS3Root(v, func(r ways.S3Root) error {
		if !subtree.Contains(place.Path(), r.Path) {
			return nil
		}
		at := place
		at.Below = strings.TrimPrefix(strings.TrimPrefix(r.Path, place.Top), "/")
		now, _ := v.Walk(dfs.RootIno, r.Path) // it may be missing
		if old, err := v.Then(snapshot, at); now.IsDir() && !old.IsDir() && !errors.Is(err, meta.ErrLeftOut) {
			stranded = append(stranded, r.Name)
		}
		return nil
	})
	if slices.Sort(stranded); len(stranded) > 0 {
		p.Notes = append(p.Notes, fmt.Sprintf("the snapshot has no folder at the paths of %d S3 keys and buckets, such as %q, and they stay at those paths: if a folder was renamed, rename it back first, or add them again",
			len(stranded), stranded[:min(len(stranded), namedMax)]))
	}
	return err
}

// planRestore plans a restore, and reserves what it adds to quotas until done. It refuses a restore that does not fit.
//
// A restore that is resumed has passed the refusals, and has changed a part of the tree. So it must go on, and waits for other jobs.
func (k *Keeper) planRestore(ctx context.Context, snapshot uint64, target *adminpb.Target, resumed bool) (plan restorePlan, done func(), err error) {
	if err := k.awaitTarget(ctx, snapshot, target); resumed && status.Code(err) == codes.FailedPrecondition {
		return plan, nil, rpc.Unavailable("another job works on the path of the restore")
	} else if err != nil {
		return plan, nil, err
	}
	var refusal error
	err = k.group.ReadLong(ctx, func(v meta.View) error {
		place, err := PlaceOf(v, target)
		if err == nil {
			plan.Plan, err = query.PlanRestore(v, snapshot, place, delta.Hints(v, snapshot, 0), ctx.Err)
		}
		if err != nil {
			return err
		}
		if old, absent := v.Then(snapshot, place); absent == nil {
			if plan.witness, err = Witness(ctx, v, snapshot, place, plan.Guide); err != nil {
				return err
			}
			if err := query.CheckNoneGone(v, old.Ino, snapshot, k.term.Gone()); errors.Is(err, query.ErrGone) {
				plan.gone = fmt.Errorf("the snapshot: %w", err)
				plan.Notes = append(plan.Notes, "the snapshot has lost data, so readable files may be replaced by unreadable ones: see 'dfs check --lost'")
			} else if err != nil {
				return err
			}
			if refusal, err = k.judgeSource(v, snapshot, old.Ino.Real(), &plan); err != nil {
				return err
			}
		}
		if at := k.cfg.Replications().Fenced(place.Path()); at != "" {
			refusal = status.Errorf(codes.FailedPrecondition, "%q is read-only for a mirror. Nothing was changed: restore the folders beside it, or see 'dfs mirror promote'", at)
		}
		return plan.noteStranded(v, snapshot, place)
	})
	if plan.Only != "" {
		refusal = status.Errorf(codes.FailedPrecondition, "%q had another name in the snapshot, and was purged from it, so the restore would delete it and bring nothing back. Nothing was changed: rename it back, or move it away", plan.Only)
	}
	if !resumed {
		err = cmp.Or(err, refusal)
	}
	if err != nil {
		return plan, nil, err
	}
	err = k.cfg.Quotas.FindRoom(ctx, plan.Growth, true, func(left quota.Headroom, _ bool) error {
		for id, room := range left {
			if need := plan.Growth[id]; !resumed && !room.Covers(need) {
				return status.Errorf(codes.FailedPrecondition, "%v: the restore adds %s, and a %v's quota has room for %s. Nothing was changed: free some, or raise the limit of 'dfs quota list'",
					dfs.EDQUOT, quota.UseText(need, need, room), id.Kind, quota.UseText(room, need, room))
			}
		}
		done = k.term.Leases.Reserve(plan.Growth)
		return nil
	})
	for i, note := range plan.Notes {
		plan.Notes[i] = strings.ToValidUTF8(note, "?")
	}
	return plan, done, err
}

// judgeSource notes in a plan that a file or tree of its snapshot is incomplete, and says if no restore may take it.
func (k *Keeper) judgeSource(v meta.View, snapshot uint64, top dfs.Ino, plan *restorePlan) (refusal, _ error) {
	s, err := v.Snapshot(snapshot)
	if err != nil {
		return nil, err
	}
	place := claims.Place{Folder: top, Snapshot: &s}
	work, err := k.term.Claims.Find(v, place, claims.RestoreFrom.IncompleteWith())
	if err != nil {
		return nil, err
	}
	if plan.half = len(work) > 0; plan.half {
		plan.Notes = append(plan.Notes, work[0].Text())
	}
	if work, err = k.term.Claims.Find(v, place, claims.RestoreFrom.RefusedBy()); len(work) > 0 {
		refusal = status.Error(codes.FailedPrecondition, claims.Refusal(work, nil).Error())
	}
	return refusal, err
}

// checkNoPurge fails if a target has more purged files than the plan of its restore has named.
func (k *Keeper) checkNoPurge(ctx context.Context, snapshot uint64, place meta.Target, named int) error {
	var plan query.Plan
	err := k.group.ReadLong(ctx, func(v meta.View) (err error) {
		plan, err = query.PlanRestore(v, snapshot, place, delta.Hints(v, snapshot, 0), ctx.Err)
		return err
	})
	if err == nil && plan.Purged > named {
		return status.Error(codes.FailedPrecondition, "files were purged during the restore, so they are missing, or have come back just before: run it again to list them")
	}
	return err
}
