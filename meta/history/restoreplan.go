package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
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

// spareTenants refuses to give a tenant the files of a folder that lives on elsewhere. If that folder is gone, the admin may
// have made it again for the same tenant, so the plan only says so.
func (k *Keeper) spareTenants(v meta.View, plan *meta.Plan) (refusal, err error) {
	const notesMax = 50
	bucket, bucketErr := v.LastEntry(meta.BucketTable)
	key, err := v.LastEntry(meta.AccessKeyTable)
	if err = cmp.Or(err, bucketErr); err != nil {
		return nil, err
	}
	noted := map[string]bool{} // with the folders below
	for _, u := range plan.Usurps {
		limited, _, err := v.Area(u.Folder)
		if limited {
			limited, err = k.cfg.Areas.Certified(v, u.Folder)
		}
		old, oldErr := v.GetAttr(u.Of)
		switch {
		case err != nil || oldErr != nil && !errors.Is(oldErr, dfs.ESTALE):
			return nil, cmp.Or(err, oldErr)
		case limited && old.Nlink > 0:
			today, err := v.Path(u.Of)
			return status.Errorf(codes.FailedPrecondition, "the folder %q of the snapshot is %q today, and the mounts that are limited to today's %[1]q would get its files. Nothing was changed: rename the folders back first", u.Path, today), err
		case limited && len(plan.Notes) < notesMax:
			plan.Notes = append(plan.Notes, fmt.Sprintf("%s is another folder today: the mounts that are limited to it get the files of the old one", u.Path))
		case bucket|key != 0 && old.Nlink > 0: // these belong to a path, whichever folder has it
			if noted[u.Path] = true; !noted[path.Dir(u.Path)] && len(plan.Notes) < notesMax {
				plan.Notes = append(plan.Notes, fmt.Sprintf("%s is another folder today: S3 keys and buckets at this path get the files of the renamed one", u.Path))
			}
		}
	}
	return nil, nil
}

// planRestore plans a restore, and reserves what it adds to quotas until done. It refuses a restore that does not fit.
func (k *Keeper) planRestore(ctx context.Context, snapshot uint64, target *adminpb.Target) (plan meta.Plan, done func(), err error) {
	var refusal error
	err = k.group.ReadLong(ctx, func(v meta.View) error {
		place, err := PlaceOf(v, target)
		if err == nil {
			plan, err = v.PlanRestore(snapshot, place)
		}
		if err == nil {
			refusal, err = k.spareTenants(v, &plan)
		}
		return err
	})
	if err = cmp.Or(err, refusal); err != nil {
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
