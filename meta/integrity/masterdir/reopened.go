package masterdir

import (
	"encoding/xml"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/auth"
	"dfs/meta"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/proto/mirrorpb"
)

// Reopened is the access that a restore brings back. Nothing says which of it an admin has ended since the backup.
type Reopened struct {
	Cluster bool // it lets in programs without a certificate

	Keys     []string // the names of access keys
	Trusting []string // those of them that have trust rules
	LostKeys []string // those whose secrets another authority has sealed
	Buckets  []string // those with a policy or an ACL
	Blocked  []string // the buckets that the restore has closed to the public, and that had no block

	Tightened map[string]string // those that had a weaker block, with that block as the AWS CLI takes it

	Demoted []string // the sources of mirrors, which the restore has made read-only
}

// survey fills the lists, and returns the changes that block public access. Gateways reconnect before an admin can look.
// An unreadable row is among the problems of the restore, and must not stop it.
func (r *Reopened) survey(v meta.View, a *auth.Authority) (ops []meta.Op) {
	_ = v.EachEntry(meta.AccessKeyTable, 0, func(e meta.Entry) (bool, error) {
		switch k := (&metapb.AccessKey{}); {
		case proto.Unmarshal(e.Value, k) != nil: // no gateway can use it
		case k.Secret != "" || a != nil && k.Sealed[a.ID()] != nil:
			if r.Keys = append(r.Keys, k.Name); len(k.Trust) > 0 {
				r.Trusting = append(r.Trusting, k.Name)
			}
		default:
			r.LostKeys = append(r.LostKeys, k.Name)
		}
		return true, nil
	})
	r.Tightened = map[string]string{}
	_ = v.EachEntry(meta.BucketTable, 0, func(e meta.Entry) (bool, error) {
		b := &metapb.Bucket{}
		if proto.Unmarshal(e.Value, b) != nil {
			return true, nil
		}
		if len(b.Settings[object.PolicySetting])+len(b.Settings["acl"]) > 0 {
			r.Buckets = append(r.Buckets, b.Name)
		}
		next, before, changed := blocked(e, b) // any bucket may have objects with public ACLs
		if !changed {
			return true, nil
		}
		if ops = append(ops, &meta.PutEntries{Entries: []meta.Entry{next}}); before == "" {
			r.Blocked = append(r.Blocked, b.Name)
		} else {
			r.Tightened[b.Name] = before
		}
		return true, nil
	})
	for _, names := range [][]string{r.Keys, r.LostKeys, r.Buckets, r.Blocked} {
		slices.Sort(names)
	}
	return append(ops, r.demoteSources(v)...)
}

// demoteSources has the leader close each folder that another cluster follows. That may have taken over since the backup.
func (r *Reopened) demoteSources(v meta.View) (ops []meta.Op) {
	_ = v.EachEntry(meta.ReplicationTable, 0, func(e meta.Entry) (_ bool, err error) {
		c := &mirrorpb.Copy{}
		if proto.Unmarshal(e.Value, c) != nil || c.Kind != mirrorpb.Copy_SOURCE || c.Fence != mirrorpb.Copy_OPEN {
			return true, nil
		}
		c.Fence, e.Revision = mirrorpb.Copy_CLOSING, e.Revision+1
		if e.Value, err = proto.Marshal(c); err == nil {
			ops, r.Demoted = append(ops, &meta.PutEntries{Entries: []meta.Entry{e}}), append(r.Demoted, string(c.Path))
		}
		return true, nil
	})
	r.Demoted = slices.Compact(slices.Sorted(slices.Values(r.Demoted)))
	return ops
}

// blocked returns the entry of a bucket with S3's public access block, which gateways of all versions obey, and the
// block that it had before.
func blocked(e meta.Entry, b *metapb.Bucket) (_ meta.Entry, before string, changed bool) {
	const setting = "block"
	var block struct {
		XMLName xml.Name `xml:"PublicAccessBlockConfiguration"`

		BlockPublicAcls, IgnorePublicAcls, BlockPublicPolicy, RestrictPublicBuckets bool
	}
	if xml.Unmarshal(b.Settings[setting], &block) == nil {
		if block.IgnorePublicAcls && block.RestrictPublicBuckets {
			return e, "", false
		}
		before = fmt.Sprintf("BlockPublicAcls=%t,IgnorePublicAcls=%t,BlockPublicPolicy=%t,RestrictPublicBuckets=%t",
			block.BlockPublicAcls, block.IgnorePublicAcls, block.BlockPublicPolicy, block.RestrictPublicBuckets)
	}
	block.IgnorePublicAcls, block.RestrictPublicBuckets = true, true
	if e.Revision++; b.Settings == nil {
		b.Settings = map[string][]byte{}
	}
	text, err := xml.Marshal(block)
	if b.Settings[setting], b.Revision = text, e.Revision; err == nil {
		e.Value, err = proto.Marshal(b)
	}
	return e, before, err == nil && len(e.Value) <= meta.EntryBytesMax
}
