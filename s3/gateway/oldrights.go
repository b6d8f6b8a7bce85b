package gateway

import (
	"context"
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

// Clients copy a large object in parts. Each part from a snapshot leaves a note with the permissions of its original, which
// the completion passes on. Equal notes have one key.

const (
	rightsNote  = "-rights-" // sorts before the parts, so ListParts skips it
	rightsXattr = "rights"
)

func (u *multipart) noteRights(ctx context.Context, old *metapb.OldRights) error {
	if old == nil {
		return nil
	}
	value, err := proto.Marshal(old)
	if err == nil {
		key := fmt.Sprintf("%s%s%x", u.Parts(), rightsNote, sha256.Sum256(value))
		t := objects.Target{Key: key, Layout: u.record.Attr.Layout, Xattrs: withXattr(nil, rightsXattr, string(value))}
		_, err = u.Uploads().Join(ctx, t, object.Digest{ETag: object.EmptyETag})
	}
	return err
}

// notedRights returns what all originals allowed; nil if no part is from a snapshot.
func (u *multipart) notedRights(ctx context.Context) (all *metapb.OldRights, _ error) {
	for _, key := range u.notes {
		old := &metapb.OldRights{}
		note, err := u.Uploads().Find(ctx, key, false)
		if err == nil {
			err = proto.Unmarshal([]byte(note.Xattr(rightsXattr)), old)
		}
		if err != nil {
			return nil, err
		}
		if all != nil {
			old.Mode, old.Closed = old.Mode&all.Mode, max(old.Closed, all.Closed)
			old.Restores = old.Restores && all.Restores && old.Uid == all.Uid
			if old.Version != all.Version {
				old.Version = 0
			}
			if old.Gid != all.Gid || string(old.Acl) != string(all.Acl) {
				old.Mode, old.Acl = dfs.TypeFile|0o600, nil
			}
		}
		all = old
	}
	return all, nil
}
