package settings

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/proto/mirrorpb"
)

// An empty folder may have been emptied. Its snapshots and its trash then have all that is newer than the backup.

func isTop(at []byte) bool { return string(at) == "/" }

// SpareHistory changes the rules of the top so that they can only keep more than its present ones. has says that there are any.
func SpareHistory(encoded []byte) (_ []byte, has bool) {
	s := &mirrorpb.Settings{}
	if proto.Unmarshal(encoded, s) != nil { // Apply says so
		return encoded, false
	}
	if i := slices.IndexFunc(s.Trash, func(t *mirrorpb.Settings_Trash) bool { return isTop(t.Path) }); i >= 0 {
		s.TrashAbove, has = s.Trash[i], true
	}
	if i := slices.IndexFunc(s.Schedules, func(x *mirrorpb.Settings_Schedule) bool { return isTop(x.Path) }); i >= 0 {
		s.ScheduleAbove, has = s.Schedules[i], true
	}
	limits := len(s.HistoryLimits)
	s.Trash, s.Schedules, s.HistoryLimits = drop(s.Trash, isTop), drop(s.Schedules, isTop), drop(s.HistoryLimits, isTop)
	encoded, _ = proto.Marshal(s) // what was just decoded can be encoded
	return encoded, has || len(s.HistoryLimits) < limits
}

// BelowTop is for a restore into the original folder, which has newer quotas and rules than its backup.
func BelowTop(encoded []byte) []byte {
	s := &mirrorpb.Settings{}
	if proto.Unmarshal(encoded, s) != nil {
		return encoded
	}
	s.TrashAbove, s.ScheduleAbove = nil, nil
	return without(s, isTop)
}
