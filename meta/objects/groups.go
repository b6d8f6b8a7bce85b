package objects

import (
	"context"
	"slices"

	"dfs/proto/metapb"
)

// The guests and the rules of a bucket act as its owner, with the groups that were stored with it. An owner who has left such a
// group could go on using it by a policy. Only the owner's keys tell the groups of today.

// membership is the groups of an access key, the primary one first.
type membership struct {
	groups []uint32
	ends   int64 // see metapb.AccessKey
}

// dropLeftGroups takes from the owners of buckets the groups that none of their keys has, if they have keys.
func (l *Leader) dropLeftGroups(ctx context.Context, buckets ...*metapb.Bucket) error {
	if !l.isNewest() {
		return nil
	}
	all, err := l.allRoots(ctx)
	for _, b := range buckets {
		owner := b.Owner.GetCred()
		if owner.GetUid() == 0 {
			continue
		}
		var today []uint32
		for _, m := range all.keysOf[owner.Uid] {
			if m.ends == 0 || m.ends > l.group.Now().Sec {
				today = append(today, m.groups...)
			}
		}
		left := func(gid uint32) bool { return len(today) > 0 && !slices.Contains(today, gid) }
		if owner.Groups = slices.DeleteFunc(owner.Groups, left); left(owner.Gid) {
			owner.Gid = today[0]
		}
	}
	return err
}
