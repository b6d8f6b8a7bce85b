package objects

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"math"
	"path"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/internal/base/subtree"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// seenFrom lets the paths of a bucket begin at a folder, and reports whether the bucket is within that.
func seenFrom(root string, b *metapb.Bucket) bool {
	own, inside := subtree.Below(root, string(b.Path))
	if !inside {
		return false
	}
	home, inside := subtree.Below(root, string(b.Owner.Path))
	if !inside {
		home, b.Owner.Folder = "/", 0
	}
	b.Path, b.Owner.Path = []byte(own), []byte(home)
	return true
}

// PutBucket adds or removes a bucket, or changes its settings.
func (s *Service) PutBucket(ctx context.Context, req *metapb.PutBucketRequest) (*metapb.PutBucketReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	if !object.IsBucketName(req.Bucket.GetName()) {
		return nil, status.Error(codes.InvalidArgument, "the name of a bucket has "+object.BucketRule)
	}
	errno, err := leader.Verdict(l.putBucket(ctx, req))
	return &metapb.PutBucketReply{Errno: errno}, err
}

func (l *Leader) putBucket(ctx context.Context, req *metapb.PutBucketRequest) error {
	if rpc.Identity(ctx).Restrict&dfs.ReadOnly != 0 {
		return dfs.EROFS
	}
	b := req.Bucket
	root, err := l.rootOf(ctx)
	if err == nil && b.Revision == 0 && !req.Remove {
		err = l.newBucket(ctx, root, req)
	}
	if err != nil {
		return err
	}
	var changed *metapb.Bucket // added or removed
	err = l.register(ctx, func(v meta.View) ([]meta.Entry, error) {
		now := &metapb.Bucket{}
		e, err := entryOf(v, meta.BucketTable, b.Name, now)
		_, inside := subtree.Below(root, string(now.Path))
		isSame := inside && now.Name == b.Name && now.Made == b.Made
		switch {
		case err != nil, req.Remove && e.Revision == 0, !req.Remove && e.Revision != 0 && now.Nonce == b.Nonce:
			return nil, err
		case e.Revision != b.Revision, e.Revision != 0 && !isSame:
			return nil, dfs.EEXIST
		case e.Revision != 0 && rpc.Identity(ctx).Restrict&dfs.SquashRoot != 0 && now.Owner.GetCred().GetUid() == 0:
			return nil, dfs.EACCES // its guests and rules act as root at other gateways
		case req.Remove:
			changed = now
			return l.revisedBucket(v, e, now, nil)
		case e.Revision == 0:
			now = proto.CloneOf(b)
			if now.NextSnapshot, err = v.NextSnapshot(); err != nil {
				return nil, err
			}
			if changed, now.Folder, now.Owner.Folder = now, 0, 0; l.allows(format.FollowedFolders) {
				own, err := folderAt(v, string(b.Path))
				home, homeErr := folderAt(v, string(b.Owner.Path))
				if now.Folder, now.Owner.Folder = own, home; err != nil || homeErr != nil {
					return nil, cmp.Or(err, homeErr)
				}
			}
		}
		next := proto.CloneOf(now)
		next.Settings, next.Nonce, next.Revision = b.Settings, b.Nonce, e.Revision+1
		return l.revisedBucket(v, e, now, next)
	})
	if l.awaitExpiry(); err == nil && changed != nil {
		err = l.noteServed(ctx, changed, !req.Remove)
	}
	if rpc.Identity(ctx).Role != auth.S3 { // users of a gateway could push all other events out of the log
		l.term.Audit(ctx, err, "bucket %s on %q: %s", b.Name, b.Path, map[bool]string{false: "set", true: "remove"}[req.Remove])
	}
	return err
}

// revisedBucket is revised for a bucket, with the changes of its subscriptions to webhooks. A nil next removes it.
func (l *Leader) revisedBucket(v meta.View, e meta.Entry, now, next *metapb.Bucket) ([]meta.Entry, error) {
	changes, err := revised(e, next)
	if err != nil || e.Revision != 0 && bytes.Equal(now.Settings[object.NotificationSetting], next.GetSettings()[object.NotificationSetting]) {
		return changes, err
	}
	more, err := l.cfg.Subscribe(v, now.Name, next.GetSettings())
	return append(changes, more...), err
}

// BucketIn returns the bucket with a name; an empty one if there is none.
func BucketIn(v meta.View, name string) (*metapb.Bucket, error) {
	b := &metapb.Bucket{}
	if _, err := entryOf(v, meta.BucketTable, name, b); err != nil || b.Name != name {
		return &metapb.Bucket{}, err
	}
	return b, nil
}

// newBucket completes the bucket of a request.
func (l *Leader) newBucket(ctx context.Context, root string, req *metapb.PutBucketRequest) error {
	b := req.Bucket
	switch {
	case l.term.Full():
		return dfs.ENOSPC
	case req.Folder != 0 && root == "/":
		own, attr, err := l.folder(ctx, dfs.Ino(req.Folder))
		if err != nil {
			return err
		}
		b.Path, b.Adopted = []byte(own), true
		b.Owner = &metapb.Actor{Cred: &metapb.Cred{Uid: attr.UID, Gid: attr.GID}, Umask: 0o022, Path: b.Path}
	case b.Owner == nil || len(root)+len(b.Path) >= dfs.PathMax:
		return dfs.EINVAL
	}
	for _, p := range []*[]byte{&b.Path, &b.Owner.Path} {
		*p = []byte(path.Join(root, path.Clean("/"+string(*p))))
	}
	// A Deny may guard these files at their source, and a bucket here would not know it.
	if byKey := req.Folder == 0 && !req.Copied || rpc.Identity(ctx).Role == auth.S3; byKey && l.cfg.Mirrored(ctx, string(b.Path)) {
		return dfs.EROFS
	}
	b.Owner.Cred, b.Made = squashed(ctx, b.Owner.Cred), l.group.Now().Sec
	return l.checkRoom(ctx, meta.BucketTable, func(meta.Entry) error { return nil })
}

// Buckets lists the buckets within the caller's root.
func (s *Service) Buckets(ctx context.Context, req *metapb.RegistryPage) (*metapb.BucketsReply, error) {
	l, root, err := s.servingWithin(ctx)
	if err != nil {
		return nil, err
	}
	l.followFirst(ctx, req)
	out := &metapb.BucketsReply{IdleBefore: new(int64(math.MinInt64))}
	if g := l.group.Guard(); g.Allows() {
		*out.IdleBefore = g.Calendar().Before(time.Duration(req.IdleNanos)).Unix()
	}
	err = l.group.ReadLong(ctx, func(v meta.View) (err error) {
		out.Next, err = eachOnPage(v, meta.BucketTable, req.From, func(e meta.Entry) error {
			b := &metapb.Bucket{}
			err := proto.Unmarshal(e.Value, b)
			// A gateway finds the buckets that a key is invited to by their policies.
			maps.DeleteFunc(b.Settings, func(name string, _ []byte) bool {
				return name != object.PolicySetting && name != object.LifecycleSetting || rpc.Identity(ctx).Role == auth.Viewer
			})
			if seenFrom(root, b) {
				out.Buckets = append(out.Buckets, b)
			}
			return err
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, l.dropLeftGroups(ctx, out.Buckets...)
}
