package history

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/quota"
	"dfs/proto/adminpb"
)

// PlaceOf returns the place of a target.
func PlaceOf(v meta.View, t *adminpb.Target) (meta.Target, error) {
	return v.TargetOf(max(dfs.Ino(t.GetFolder()), dfs.RootIno), string(t.GetPath()))
}

// planRestore plans a restore, and reserves what it adds to quotas until done. It refuses a restore that does not fit.
func (k *Keeper) planRestore(ctx context.Context, snapshot uint64, target *adminpb.Target) (plan meta.Plan, done func(), err error) {
	err = k.group.ReadLong(ctx, func(v meta.View) error {
		place, err := PlaceOf(v, target)
		if err == nil {
			plan, err = v.PlanRestore(snapshot, place)
		}
		return err
	})
	if err != nil {
		return plan, nil, err
	}
	err = k.cfg.Quotas.FindRoom(ctx, plan.Growth, true, func(left quota.Rooms, _ bool) error {
		for id, room := range left {
			if need := plan.Growth[id]; !room.Covers(need) {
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
