package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

// A key is a member of the buckets within its folder, and acts there as its own user. All others need a policy or an ACL, which
// the library checks, and act as the bucket's owner.

// accounts has the access keys for the library. It serves no admin's calls, which would need the other methods.
type accounts struct {
	auth.IAMService
	g *Gateway
}

// accessKey returns a key that is valid now, or nil.
func (g *Gateway) accessKey(id string) (*metapb.AccessKey, error) {
	k, err := g.store.AccessKey(g.ctx, id[:min(len(id), dfs.NameMax)])
	if err != nil {
		return nil, g.unavailable(err)
	}
	if k.GetEnds() != 0 && time.Now().Unix() >= k.Ends {
		return nil, nil
	}
	return k, nil
}

func (a accounts) GetUserAccount(id string) (auth.Account, error) {
	k, err := a.g.accessKey(id)
	if k == nil {
		return auth.Account{}, cmp.Or(err, auth.ErrNoSuchUser)
	}
	return auth.Account{Access: k.Id, Secret: k.Secret, Role: auth.RoleUserPlus}, nil
}

// unknownKey has a plain text, because the library puts that into its answer to a policy.
type unknownKey struct{ s3err.APIError }

func (e unknownKey) Error() string { return e.Description }

func (a accounts) ResolveAccounts(ids []string) (missing []string, err error) {
	for _, id := range ids {
		if k, err := a.g.accessKey(id); k == nil {
			return nil, cmp.Or(err, error(unknownKey{invalid(fmt.Sprintf("No key has the id %.128q: see 'dfs s3 key list'.", id)).(s3err.APIError)}))
		}
	}
	return nil, nil
}

func (r *request) account() auth.Account {
	a, _ := r.http.UserValue(string(utils.ContextKeyAccount)).(auth.Account)
	return a
}

// identify finds the key whose signature the library has checked.
func (r *request) identify() (err error) {
	a := r.account()
	if r.caller != nil || a.Access == "" {
		return nil
	}
	if r.caller, err = r.accessKey(a.Access); r.caller.GetSecret() != a.Secret {
		return cmp.Or(err, apiError(s3err.ErrInvalidAccessKeyID))
	}
	r.op.AccessKey, r.op.UID = r.caller.Name, r.caller.Actor.Cred.GetUid()
	return nil
}

func (r *request) isMember(b *metapb.Bucket) bool {
	_, inside := object.Below(string(r.caller.GetActor().GetPath()), string(b.Path))
	return inside && r.caller != nil
}

// bucket is a bucket for one request.
type bucket struct {
	objects.Bucket
	name     string
	entry    *metapb.Bucket
	actor    *metapb.Actor
	member   bool
	snapshot string
}

// lookUp finds a bucket, or the bucket of a snapshot.
func (r *request) lookUp(name string) (entry *metapb.Bucket, snapshot string, err error) {
	for own := name; len(own) <= dfs.NameMax; {
		if entry, err = r.store.Named(r.ctx, own); entry != nil || err != nil {
			return entry, strings.Clone(snapshot), r.failure(err)
		}
		i := strings.LastIndex(own, object.SnapshotMark)
		if i < 0 || !object.IsBucketName(name) {
			break
		}
		own, snapshot = name[:i], name[i+len(object.SnapshotMark):]
	}
	return nil, "", s3err.GetBucketErr(s3err.ErrNoSuchBucket, name)
}

// enter returns a bucket. It stays the same for the whole request, so that the library's check is about the one that is used.
func (r *request) enter(name string) (_ *bucket, err error) {
	if i := slices.IndexFunc(r.entered, func(b *bucket) bool { return b.name == name }); i >= 0 {
		return r.entered[i], nil
	}
	b := &bucket{name: strings.Clone(name)}
	if err := r.identify(); err != nil {
		return nil, err
	}
	if b.entry, b.snapshot, err = r.lookUp(name); err != nil {
		return nil, err
	}
	if b.actor, b.member = b.entry.Owner, r.isMember(b.entry); b.member {
		b.actor = r.caller.Actor
	}
	if b.snapshot != "" && (!b.member || (!b.owns() || r.caller.ReadOnly) && b.entry.Settings[policySetting] != nil) { // no policy names the snapshot
		return nil, denied("Only keys for the bucket's folder may read its snapshots. If the bucket has a policy, only keys that can change that may.")
	}
	b.Bucket = r.store.Bucket(&metapb.Scope{Actor: b.actor, Path: b.entry.Path, Snapshot: b.snapshot, Guest: !b.member})
	r.entered = append(r.entered, b)
	return b, nil
}

var errReadOnlyKey = denied("This key is read-only.")

// enterToWrite is enter for a change.
func (r *request) enterToWrite(name string) (*bucket, error) {
	b, err := r.enter(name)
	switch {
	case err != nil:
		return nil, err
	case r.caller.GetReadOnly():
		return nil, errReadOnlyKey
	case b.snapshot != "":
		return nil, denied("This bucket is a snapshot, which cannot change.")
	}
	return b, nil
}

func (b *bucket) uid() uint32 { return b.actor.Cred.GetUid() }

// owns reports whether the request may change the bucket itself.
func (b *bucket) owns() bool { return b.uid() == 0 || b.uid() == b.entry.Owner.Cred.GetUid() }

// ownerID names the owner in answers: the key that has made the bucket.
func (b *bucket) ownerID() string {
	return cmp.Or(string(b.entry.Settings[ownerSetting]), fmt.Sprint("uid:", b.entry.Owner.Cred.GetUid()))
}

// unchecked reports whether the library has nothing to check. An owner can always mend a policy.
func (r *request) unchecked(b *bucket) bool {
	return b.member && r.header("X-Amz-Copy-Source") == "" &&
		(b.entry.Settings[policySetting] == nil || r.asksOnly("policy") || r.asksOnly("policyStatus") && r.http.IsGet())
}

// mayPost checks the key of a form against the policy. The library checks only its bucket.
func (r *request) mayPost(b *bucket, key string) error {
	c := r.app.AcquireCtx(r.http)
	defer r.app.ReleaseCtx(c)
	if r.caller == nil {
		return auth.VerifyPublicAccess(c, &calls{}, auth.PutObjectAction, auth.PermissionWrite, b.name, key)
	}
	acl, _ := r.http.UserValue(string(utils.ContextKeyParsedAcl)).(auth.ACL)
	return auth.VerifyAccess(c, &calls{}, auth.AccessOptions{
		Acl: acl, AclPermission: auth.PermissionWrite, Acc: r.account(), Iam: accounts{g: r.Gateway}, Bucket: b.name, Object: key, Actions: []auth.Action{auth.PutObjectAction},
	})
}

// GetBucketAcl is the library's first call after the signature.
func (*calls) GetBucketAcl(ctx context.Context, in *s3.GetBucketAclInput) ([]byte, error) {
	r := requestOf(ctx)
	b, err := r.enter(*in.Bucket)
	if err != nil {
		return nil, err
	}
	if r.unchecked(b) {
		a := r.account()
		a.Role = auth.RoleAdmin
		r.http.SetUserValue(string(utils.ContextKeyAccount), a)
		if !r.asks("acl") {
			return []byte(`{"Owner":"` + b.ownerID() + `"}`), nil
		}
	}
	acl, err := b.acl()
	if err != nil {
		return nil, err
	}
	if r.asksOnly("acl") && r.http.IsGet() {
		r.document = aclDocument(acl)
	}
	// Only members get the owner's grant: an admin may have imported its id again, for another folder.
	acl.Grantees = slices.DeleteFunc(acl.Grantees, func(g auth.Grantee) bool { return g.Access == acl.Owner })
	return json.Marshal(acl)
}

// withVersions extends each action to the version "null", which is the object itself.
func withVersions(policy []byte) ([]byte, error) {
	var doc struct {
		Statement []struct {
			Effect, Principal, Resource, Condition json.RawMessage `json:",omitempty"`
			Action                                 any
		}
	}
	if err := json.Unmarshal(policy, &doc); err != nil {
		return nil, err
	}
	for i, s := range doc.Statement {
		actions, isList := s.Action.([]any)
		if !isList {
			actions = []any{s.Action}
		}
		for _, plain := range []string{"s3:GetObject", "s3:DeleteObject", "s3:GetObjectAttributes", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:DeleteObjectTagging"} {
			if slices.ContainsFunc(actions, func(pattern any) bool { fits, _ := path.Match(fmt.Sprint(pattern), plain); return fits }) {
				actions = append(actions, strings.Replace(plain, "Object", "ObjectVersion", 1))
			}
		}
		doc.Statement[i].Action = actions
	}
	return json.Marshal(doc)
}

// GetBucketPolicy adds a statement for a member, so that only a denial stops it.
func (*calls) GetBucketPolicy(ctx context.Context, name string) ([]byte, error) {
	r := requestOf(ctx)
	b, err := r.enter(name)
	if err != nil {
		return nil, err
	}
	policy := b.entry.Settings[policySetting]
	if policy != nil && r.asks("versionId", "delete") {
		if policy, err = withVersions(policy); err != nil {
			return nil, err
		}
	}
	if !b.member || r.unchecked(b) {
		if policy == nil {
			return nil, apiError(s3err.ErrNoSuchBucketPolicy)
		}
		return policy, nil
	}
	var doc struct{ Statement []any }
	if policy != nil {
		if err := json.Unmarshal(policy, &doc); err != nil {
			return nil, err
		}
	}
	arn := auth.ResourceArnPrefix + name
	doc.Statement = append(doc.Statement, map[string]any{"Effect": "Allow", "Principal": r.caller.Id, "Action": "s3:*", "Resource": []string{arn, arn + "/*"}})
	return json.Marshal(doc)
}
