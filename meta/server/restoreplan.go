package server

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/internal/text"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// placeOf returns the place of a target.
func placeOf(v meta.View, t *adminpb.Target) (meta.Target, error) {
	return v.TargetOf(max(dfs.Ino(t.GetFolder()), dfs.RootIno), string(t.GetPath()))
}

// planRestore plans a restore, and reserves what it adds to quotas until done. It refuses a restore that does not fit.
func planRestore(ctx context.Context, l *leadership, snapshot uint64, target *adminpb.Target) (plan meta.Plan, done func(), err error) {
	err = l.s.readLong(ctx, func(v meta.View) error {
		place, err := placeOf(v, target)
		if err == nil {
			plan, err = v.PlanRestore(snapshot, place)
		}
		return err
	})
	if err != nil {
		return plan, nil, err
	}
	err = l.findRoom(ctx, plan.Growth, true, func(left rooms, _ bool) error {
		for id, room := range left {
			if need := plan.Growth[id]; !room.Covers(need) {
				return status.Errorf(codes.FailedPrecondition, "%v: the restore adds %s, and a %v's quota has room for %s. Nothing was changed: free some, or raise the limit of 'dfs quota list'",
					dfs.EDQUOT, useText(need, need, room), id.Kind, useText(room, need, room))
			}
		}
		done = l.leases.Reserve(plan.Growth)
		return nil
	})
	for i, note := range plan.Notes {
		plan.Notes[i] = strings.ToValidUTF8(note, "?")
	}
	return plan, done, err
}

// useText names the part of a use in which room does not cover need.
func useText(u, need, room dfs.Use) string {
	if room.Covers(dfs.Use{Bytes: need.Bytes}) {
		return fmt.Sprintf("%d files", max(u.Files, 0))
	}
	return text.Bytes(uint64(max(u.Bytes, 0)))
}
