package masterdir

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/meta"
	"dfs/object"
	"dfs/proto/metapb"
)

// Reopened is the access by S3 that a restore brings back. Nothing says which of it an admin has ended since the backup.
type Reopened struct {
	Keys    []string // the names of access keys
	Buckets []string // those with a policy or an ACL
}

func reopenedBy(v meta.View) (r Reopened, err error) {
	err = cmp.Or(v.EachEntry(meta.AccessKeyTable, 0, func(e meta.Entry) (bool, error) {
		k := &metapb.AccessKey{}
		if proto.Unmarshal(e.Value, k) == nil { // else no gateway can use it
			r.Keys = append(r.Keys, k.Name)
		}
		return true, nil
	}), v.EachEntry(meta.BucketTable, 0, func(e meta.Entry) (bool, error) {
		b := &metapb.Bucket{}
		if proto.Unmarshal(e.Value, b) == nil && len(b.Settings[object.PolicySetting])+len(b.Settings["acl"]) > 0 {
			r.Buckets = append(r.Buckets, b.Name)
		}
		return true, nil
	}))
	slices.Sort(r.Keys)
	slices.Sort(r.Buckets)
	return r, err
}
