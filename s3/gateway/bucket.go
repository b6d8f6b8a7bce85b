package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/files"
	"dfs/client/objects"
	"dfs/internal/base/subtree"
	"dfs/internal/protocol/format"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// home returns the folder of an actor, with the actor's rights.
func (r *request) home(a *metapb.Actor) (*files.FS, error) {
	home, err := files.As(r.ctx, r.cfg.Client, dfs.Cred{}).WithoutSymlinks().Within(path.Join(".", string(a.Path)))
	if isAbsent(err) {
		return nil, denied("The folder of this key is gone.")
	} else if err != nil {
		return nil, err
	}
	cred := rpc.CredFromProto(a.Cred)
	cred.Umask = a.Umask
	return home.As(cred), nil
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, dfs.ENOTDIR) || errors.Is(err, dfs.ELOOP)
}

// fromHome returns the path of a bucket in the folder of an actor.
func fromHome(a *metapb.Actor, b *metapb.Bucket) string {
	below, _ := subtree.Below(string(a.Path), string(b.Path))
	return path.Join(".", below)
}

func (*calls) ListBuckets(ctx context.Context, in s3response.ListBucketsInput) (out s3response.ListAllMyBucketsResult, _ error) {
	r := requestOf(ctx)
	all, err := r.store.Buckets(r.ctx)
	if err != nil {
		return out, r.failure(err)
	}
	out.Owner, out.Prefix = s3response.CanonicalUser{ID: r.caller.Id, DisplayName: r.caller.Id}, in.Prefix
	if out.Buckets.Bucket, err = r.snapshotBuckets(in.Prefix); err != nil || len(out.Buckets.Bucket) > 0 {
		return out, err
	}
	all = slices.DeleteFunc(all, func(b *metapb.Bucket) bool {
		return !strings.HasPrefix(b.Name, in.Prefix) || b.Name <= in.ContinuationToken || !r.isMember(b) && !r.isInvited(b) || !r.keyLists(b)
	})
	for some := range slices.Chunk(all, reachedAtOnce) {
		for i, err := range r.reachAll(some) {
			if rpc.IsVerdict(err) {
				continue
			} else if err != nil {
				return out, err
			}
			if n := len(out.Buckets.Bucket); n == int(in.MaxBuckets) && n > 0 {
				out.ContinuationToken = out.Buckets.Bucket[n-1].Name
				return out, nil
			}
			out.Buckets.Bucket = append(out.Buckets.Bucket, s3response.ListAllMyBucketsEntry{Name: some[i].Name, CreationDate: timeOf(some[i].Made)})
		}
	}
	return out, nil
}

// snapshotBuckets lists the snapshots of a bucket for the prefix "BUCKET--". Without a prefix, sync programs would copy them all.
func (r *request) snapshotBuckets(prefix string) (list []s3response.ListAllMyBucketsEntry, _ error) {
	name, is := strings.CutSuffix(prefix, object.SnapshotMark)
	if !is {
		return nil, nil
	}
	entry, err := r.store.Named(r.ctx, name[:min(len(name), dfs.NameMax)])
	if entry == nil || !r.isMember(entry) || !r.keyLists(entry) {
		return nil, err
	}
	about, err := r.store.Bucket(&metapb.Scope{Actor: r.caller.Actor, Path: entry.Path, Folder: entry.Folder}).About(r.ctx)
	for _, snapshot := range slices.Sorted(slices.Values(about.GetSnapshots())) {
		if b, refused := r.enter(prefix+snapshot, ""); refused == nil && b.Reach(r.ctx) == nil {
			list = append(list, s3response.ListAllMyBucketsEntry{Name: b.name, CreationDate: timeOf(entry.Made)})
		}
	}
	return list, err
}

const reachedAtOnce = 32

// reachAll is reach for several buckets, in the time of one trip to the leader.
func (r *request) reachAll(list []*metapb.Bucket) []error {
	errs := make([]error, len(list))
	var wg sync.WaitGroup
	for i, b := range list {
		wg.Go(func() { errs[i] = r.reach(b) })
	}
	wg.Wait()
	return errs
}

// reach fails unless the caller can enter the folder of a bucket.
func (r *request) reach(b *metapb.Bucket) error {
	scope := &metapb.Scope{Actor: r.caller.Actor, Path: b.Path, Folder: b.Folder}
	if !r.isMember(b) {
		scope.Actor, scope.Guest = b.Owner, true
	}
	return r.store.Bucket(scope).Reach(r.ctx)
}

func (*calls) HeadBucket(ctx context.Context, _ *s3.HeadBucketInput) (*s3.HeadBucketOutput, error) {
	r := requestOf(ctx)
	return &s3.HeadBucketOutput{}, r.bucket.Reach(r.ctx)
}

// followHome reads the caller's key again if its folder has moved.
func (r *request) followHome() error {
	a := r.caller.Actor
	home := r.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: a.Cred, Path: a.Path}, Path: a.Path})
	if a.Folder == 0 || home.Reach(r.ctx) == nil && home.Folder() == dfs.Ino(a.Folder) {
		return nil
	}
	if _, err := r.store.Buckets(r.ctx); err != nil { // the leader updates all paths first
		return err
	}
	k, err := r.freshKey()
	if err != nil {
		return err
	}
	r.caller = k
	return nil
}

func (r *request) createBucket() error {
	if err := r.followHome(); err != nil {
		return err
	}
	b := &bucket{entry: &metapb.Bucket{
		Name: r.bucketName, Path: []byte(path.Join(string(r.caller.Actor.Path), r.bucketName)), Owner: r.caller.Actor,
		Settings: map[string][]byte{ownerSetting: []byte(r.caller.Id), ownershipSetting: []byte(r.header("X-Amz-Object-Ownership"))},
	}}
	if err := r.checkLimits(b, &wish{action: "s3:CreateBucket"}); err != nil {
		return err
	}
	locks := strings.EqualFold(r.header(enabledHeader), "true")
	if err := r.readFirstSettings(b); err != nil {
		return err
	}
	if locks {
		if err := r.mayLock(&bucket{entry: b.entry, member: true}); err != nil {
			return err
		}
		if err := r.needLevel(r.homeBucket(), format.ObjectVersions, "object lock"); err != nil {
			return err
		}
	}
	err := r.create(b.entry)
	if errors.Is(err, dfs.EEXIST) { // another request was faster
		err = cmp.Or(r.freeName(r.bucketName), apiError(s3err.ErrBucketAlreadyExists))
	}
	if errors.Is(err, apiError(s3err.ErrBucketAlreadyOwnedByYou)) { // as in Amazon's first region, the same request may come again
		if old, _, _ := r.lookUp(r.bucketName); sameSettings(old.GetSettings(), b.entry.Settings) {
			err = nil
		}
	}
	if err == nil && locks {
		err = r.beginLocks()
	}
	if err == nil {
		r.http.Response.Header.Set("Location", "/"+r.bucketName)
		r.http.Response.Header.Set("X-Amz-Bucket-Arn", auth.ResourceArnPrefix+r.bucketName)
	}
	return r.bucketFailure(err)
}

// homeBucket is the folder of the caller's key, for questions to the leader.
func (r *request) homeBucket() *bucket {
	return &bucket{Bucket: r.store.Bucket(&metapb.Scope{Actor: r.caller.Actor, Path: r.caller.Actor.Path})}
}

// sameSettings compares what a request can choose.
func sameSettings(a, b map[string][]byte) bool {
	a, b = maps.Clone(a), maps.Clone(b)
	delete(a, aclScopeSetting)
	delete(b, aclScopeSetting)
	return maps.EqualFunc(a, b, bytes.Equal)
}

func (r *request) mayLock(b *bucket) error {
	return cmp.Or(r.may(b, wish{action: "s3:PutBucketVersioning"}), r.may(b, wish{action: "s3:PutBucketObjectLockConfiguration"}))
}

// beginLocks switches object lock on for a new bucket. A repeated request keeps the default retention.
func (r *request) beginLocks() (err error) {
	if r.bucket, err = r.enter(r.bucketName, ""); err != nil {
		return err
	}
	if v, err := r.versioning(r.bucket); err != nil || v.GetLocks() {
		return err
	}
	return r.setVersioning(&metapb.Versioning{Status: uint32(object.Enabled), Locks: true})
}

// readFirstSettings gives a new bucket the ACL and the tags of the request.
func (r *request) readFirstSettings(b *bucket) error {
	var doc s3response.CreateBucketConfiguration
	if text := r.http.Request.Body(); len(text) > 0 && xml.Unmarshal(text, &doc) != nil {
		return apiError(s3err.ErrMalformedXML)
	}
	tags, tagsErr := backend.ParseCreateBucketTags(doc.TagSet)
	a, err := r.requestedACL(b, b.ownerID())
	switch region := aws.ToString(doc.LocationConstraint); {
	case err != nil || tagsErr != nil:
		return cmp.Or(err, tagsErr)
	case region != "" && r.cfg.Region != "" && region != r.cfg.Region:
		return s3err.GetInvalidLocationConstraintErr(region)
	case a.opens(a.Owner) && !r.keyAllows(b, &wish{action: "s3:PutBucketAcl"}):
		return errKeyPolicy
	case b.ownership() != "" && !utils.IsValidOwnership(b.ownership()):
		return s3err.GetInvalidArgObjectOwnership(string(b.ownership()))
	case b.ownership() == withoutACLs && a.opens(a.Owner):
		return apiError(s3err.ErrInvalidBucketAclWithObjectOwnership)
	}
	b.entry.Settings[aclSetting], b.entry.Settings[tagsSetting] = a.encode(b), []byte(encodePairs(tags))
	maps.DeleteFunc(b.entry.Settings, func(_ string, value []byte) bool { return len(value) == 0 })
	return nil
}

// freeName refuses a name that is taken. A bucket whose folder is gone gives way to a member.
func (r *request) freeName(name string) error {
	old, snapshot, err := r.lookUp(name)
	switch {
	case errors.Is(err, apiError(s3err.ErrNoSuchBucket)):
		return nil
	case err != nil:
		return err
	case snapshot != "":
		return refusal(http.StatusConflict, "BucketAlreadyExists", "This name stands for a snapshot of the bucket "+old.Name+".")
	case !r.isMember(old):
		return s3err.GetBucketErr(s3err.ErrBucketAlreadyExists, name)
	}
	switch err := r.reach(old); {
	case errors.Is(err, dfs.ENXIO):
		if err := r.mayDrop(old); err != nil {
			return err
		}
		return r.store.PutBucket(r.ctx, &metapb.PutBucketRequest{Bucket: proto.CloneOf(old), Remove: true})
	case rpc.IsVerdict(err):
		return s3err.GetBucketErr(s3err.ErrBucketAlreadyExists, name)
	case err != nil:
		return err
	}
	return s3err.GetBucketErr(s3err.ErrBucketAlreadyOwnedByYou, name)
}

// create makes the folder of a bucket, or takes one of the user's, and registers the bucket.
func (r *request) create(b *metapb.Bucket) error {
	if err := r.freeName(b.Name); err != nil {
		return err
	}
	home, err := r.home(b.Owner)
	if err != nil {
		return err
	}
	_, _ = home.Lstat(b.Name) // a mount that has moved a bucket here now sends that
	if err := r.mayName(b); err != nil {
		return err
	}
	if scope, err := r.newACLScope(r.homeBucket()); err != nil {
		return err
	} else if scope != nil {
		b.Settings[aclScopeSetting] = scope
	}
	if err = home.Mkdir(b.Name, 0o777); errors.Is(err, fs.ErrExist) {
		var info fs.FileInfo
		info, err = home.Lstat(b.Name)
		if uid := b.Owner.Cred.GetUid(); err == nil && (!info.IsDir() || uid != 0 && info.Sys().(*dfs.Attr).UID != uid) {
			return refusal(http.StatusConflict, "BucketAlreadyExists", "The folder of this key has a file of that name, or another user's folder: see 'dfs s3 bucket add'.")
		}
		if b.Adopted = true; err == nil && b.Owner.Cred.GetUid() == 0 { // the folder may be another user's
			attr := info.Sys().(*dfs.Attr)
			b.Owner = &metapb.Actor{Cred: &metapb.Cred{Uid: attr.UID, Gid: attr.GID}, Umask: b.Owner.Umask, Path: b.Path}
		}
	}
	if err != nil {
		return err
	}
	if err := home.Sync(); err != nil {
		return err
	}
	return r.store.PutBucket(r.ctx, &metapb.PutBucketRequest{Bucket: b})
}

// bucketFailure is failure for a change of a bucket.
func (r *request) bucketFailure(err error) error {
	switch {
	case errors.Is(err, dfs.EMLINK) && r.asks("notification"):
		return refusal(http.StatusBadRequest, "TooManyBuckets", "The webhook serves as many buckets as it can. An admin can add another one.")
	case errors.Is(err, dfs.EMLINK):
		return refusal(http.StatusBadRequest, "TooManyBuckets", "The cluster has as many buckets as it can.")
	case errors.Is(err, dfs.E2BIG):
		return refusal(http.StatusBadRequest, "EntityTooLarge", "Policy, CORS, lifecycle and notification rules, ACL and tags of a bucket may have 15 KiB together.")
	case errors.Is(err, dfs.EEXIST):
		return refusal(http.StatusConflict, "OperationAborted", "Another request has changed the bucket meanwhile: try again.")
	}
	return r.failure(err)
}

func (*calls) DeleteBucket(ctx context.Context, name string) error {
	r := requestOf(ctx)
	b := r.bucket
	if r.keyGuards(name, "") { // the folder may have just got another name
		_ = b.Reach(r.ctx)                                // mounts send their moves
		if _, err := r.store.Buckets(r.ctx); err != nil { // the leader updates all paths first
			return r.failure(err)
		} else if b, err = r.enter(name, ""); err != nil {
			return err
		}
	}
	if err := r.mayDrop(b.entry); err != nil {
		return err
	}
	err := r.removeFolder(b)
	versioned := errors.Is(err, dfs.EBUSY) // such a folder can go only after its bucket
	if errors.Is(err, dfs.ENOTEMPTY) {
		return s3err.GetBucketErr(s3err.ErrBucketNotEmpty, name)
	} else if err == nil || versioned || errors.Is(err, dfs.ENXIO) || isAbsent(err) {
		err = r.store.PutBucket(r.ctx, &metapb.PutBucketRequest{Bucket: proto.CloneOf(b.entry), Remove: true})
	}
	if err == nil && versioned {
		_ = r.removeFolder(b) // else it stays for mounts
	}
	return r.bucketFailure(err)
}

// removeFolder removes the uploads of a bucket without keys, and the folder if S3 has made it and nothing would go with it.
func (r *request) removeFolder(b *bucket) error {
	if err := r.checkEmpty(b); err != nil {
		return err
	}
	name := fromHome(b.actor, b.entry)
	if err := removeAll(r.ctx, b.Uploads(), ""); err != nil {
		return err
	}
	if _, err := r.versioning(b); err != nil || b.entry.Adopted || name == "." || b.about.GetHasSettings() {
		return err
	}
	home, err := r.home(b.actor)
	if err != nil {
		return err
	}
	if info, err := home.Lstat(name); err != nil || info.Sys().(*dfs.Attr).Ino != b.Folder() { // it has just moved
		return err
	}
	if err = home.Remove(name); err == nil {
		err = home.Sync()
	}
	if errors.Is(err, dfs.ENOTEMPTY) {
		left, _ := home.ReadDir(name)
		if len(left) > 0 && !slices.ContainsFunc(left, func(e fs.DirEntry) bool { return !e.IsDir() }) { // mounts may work in these
			return r.checkEmpty(b)
		}
	}
	return err
}

// checkEmpty also counts the old versions that the caller cannot see.
func (r *request) checkEmpty(b *bucket) error {
	if err := r.checkNoKeys(b.Bucket); err != nil {
		return err
	} else if v, err := r.versioning(b); v == nil {
		return err
	}
	err := r.checkNoKeys(r.whole(b.entry))
	if errors.Is(err, dfs.ENOTEMPTY) {
		return refusal(http.StatusConflict, "BucketNotEmpty", "The bucket has versions from private folders, which this key cannot see. A key of root can delete them.")
	}
	return err
}

func (r *request) checkNoKeys(b objects.Bucket) error {
	for q := (objects.Query{Delimiter: "/", Limit: 1, Versions: true}); ; {
		page, err := b.List(r.ctx, q)
		if len(page.GetKeys()) > 0 {
			return dfs.ENOTEMPTY
		} else if q.After = page.GetNext(); q.After == "" {
			return err
		}
	}
}
