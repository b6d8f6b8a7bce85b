package gateway

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/base/subtree"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// An access key is a member of each bucket within its folder. A member acts as the user of its key.
// Every other caller is a guest. A guest needs a policy or an ACL, and acts as the owner of the bucket.
// For both, the leader also checks the permissions of the files.

var errDenied = apiError(s3err.ErrAccessDenied)

func (r *request) isMember(b *metapb.Bucket) bool {
	_, inside := subtree.Below(string(r.caller.GetActor().GetPath()), string(b.Path))
	return inside && r.caller != nil
}

// bucket is a bucket for one request.
type bucket struct {
	objects.Bucket
	name     string
	entry    *metapb.Bucket
	policy   policy.Policy
	actor    *metapb.Actor
	member   bool
	snapshot string
	spelt    bool                // entry has only a name, which is one spelling of a snapshot
	about    *metapb.AboutBucket // see request.versioning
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

// removedBucket stands in for a bucket that the caller could make again, so that its snapshots can be read. The result may be nil.
func (r *request) removedBucket(name string, lookUp error) (_ *metapb.Bucket, snapshot string) {
	i := strings.LastIndex(name, object.SnapshotMark)
	if i < 0 || r.caller == nil || r.caller.ReadOnly || !object.IsBucketName(name) || !errors.Is(lookUp, apiError(s3err.ErrNoSuchBucket)) {
		return nil, ""
	}
	b := &metapb.Bucket{Name: name[:i], Path: []byte(path.Join(string(r.caller.Actor.Path), name[:i])), Owner: r.caller.Actor}
	then := &metapb.Scope{Actor: b.Owner, Path: b.Path, Snapshot: name[i+len(object.SnapshotMark):], KeyMade: r.caller.Made, KeyNextSnapshot: r.caller.NextSnapshot}
	if !errors.Is(r.reach(b), dfs.ENXIO) || r.store.Bucket(then).Reach(r.ctx) != nil || r.mayName(b) != nil {
		return nil, ""
	}
	return b, then.Snapshot
}

// enter returns a bucket. owner is what the client expects, or empty.
func (r *request) enter(name, owner string) (_ *bucket, err error) {
	b := &bucket{name: strings.Clone(name)}
	if b.entry, b.snapshot, err = r.lookUp(name); err != nil {
		if b.entry, b.snapshot = r.removedBucket(b.name, err); b.entry == nil {
			return nil, err
		}
	}
	if b.actor, b.member = b.entry.Owner, r.isMember(b.entry); b.member {
		b.actor = r.caller.Actor
	} else if r.followKey() {
		return r.enter(name, owner)
	}
	b.Bucket = r.store.Bucket(&metapb.Scope{Actor: b.actor, Path: b.entry.Path, Folder: b.entry.Folder, Snapshot: b.snapshot, KeyMade: r.caller.GetMade(), KeyNextSnapshot: r.caller.GetNextSnapshot(), Guest: !b.member})
	b.policy, err = r.policyOf(b.entry)
	switch {
	case owner != "" && owner != b.ownerID():
		return nil, errDenied
	case b.snapshot != "" && r.session != nil:
		return nil, errSessionScope
	case b.snapshot != "" && (!b.member || b.entry.Settings[policySetting] != nil && !r.rules(b)): // a denied file may have had another key then
		return nil, denied("Only keys for the bucket's folder may read its snapshots. If the bucket has a policy, only keys that can change that may.")
	case r.asks("policy") && r.mends(b):
		b.policy, err = nil, nil
	}
	return b, err
}

// mends reports whether the caller may change the policy of a bucket whatever that says, so that no policy locks everybody out.
// The key that has made the bucket may. So may a key of root, and the owner's keys for a bucket that an admin has added, unless
// a Deny names that very key.
func (r *request) mends(b *bucket) bool {
	if !b.member || !b.owns() || r.caller.ReadOnly {
		return false
	}
	return r.caller.Id == b.ownerID() || (b.uid() == 0 || b.entry.Settings[ownerSetting] == nil) && !b.policy.Names(policy.Deny, r.caller.Id)
}

// rules reports whether a member can change the policy of a bucket.
func (r *request) rules(b *bucket) bool {
	w := &wish{action: "s3:PutBucketPolicy"}
	b = new(*b)
	b.snapshot = "" // the policy is that of today's bucket
	return r.mends(b) && r.keyAllows(b, w) || b.owns() && !r.caller.ReadOnly && r.decide(b, w) != policy.Deny
}

// isInvited reports whether the policy of a bucket names the caller's key, and lets it list the bucket.
func (r *request) isInvited(listed *metapb.Bucket) bool {
	if !bytes.Contains(listed.Settings[policySetting], []byte(r.caller.Id)) { // this saves a request for nearly each bucket
		return false
	}
	entry, _, err := r.lookUp(listed.Name)
	if err != nil {
		return false
	}
	p, _ := r.policyOf(entry) // an unreadable one names nobody
	return p.Names(policy.Allow, r.caller.Id) && r.may(&bucket{entry: entry, policy: p}, wish{action: "s3:ListBucket"}) == nil
}

func (b *bucket) uid() uint32 { return b.actor.Cred.GetUid() }

// owns reports whether the request may change the bucket itself.
func (b *bucket) owns() bool { return b.uid() == 0 || b.uid() == b.entry.Owner.Cred.GetUid() }

// lackedGroup returns a group that the bucket's owner has, and the request has not.
func (b *bucket) lackedGroup() (uint32, bool) {
	owner, own := b.entry.Owner.GetCred(), b.actor.GetCred()
	for _, gid := range append([]uint32{owner.GetGid()}, owner.GetGroups()...) {
		if b.uid() != 0 && gid != own.GetGid() && !slices.Contains(own.GetGroups(), gid) {
			return gid, true
		}
	}
	return 0, false
}

// ownerID names the owner in answers: the key that has made the bucket.
func (b *bucket) ownerID() string {
	return cmp.Or(string(b.entry.Settings[ownerSetting]), fmt.Sprint("uid:", b.entry.Owner.Cred.GetUid()))
}

// authorize enters the bucket of a request, and checks all rights that depend on no object.
func (r *request) authorize() (err error) {
	op, changes := r.operation, r.http.IsPut() || r.http.IsPost() || r.http.IsDelete()
	if r.limits, err = r.limitsOf(r.caller); err != nil {
		return err
	}
	switch {
	case op == stsCall: // it changes nothing
		return nil
	case r.caller == nil && op.has(signed):
		return errDenied
	case op.action != "" && !r.sessionCovers(op.action):
		return errSessionScope
	case changes && r.caller.GetReadOnly():
		return denied("This key is read-only.")
	case changes && r.cfg.Client.Restrictions()&dfs.ReadOnly != 0: // else a PUT would wait for chunk servers that refuse it
		return denied("This gateway is read-only.")
	case op.action == "":
		return nil
	}
	if r.bucket, err = r.enter(r.bucketName, r.header("X-Amz-Expected-Bucket-Owner")); err != nil {
		return err
	}
	switch {
	case changes && r.bucket.snapshot != "":
		return denied("This bucket is a snapshot, which cannot change.")
	case changes && r.key == "" && !op.has(eachObject) && !r.bucket.owns():
		return denied("Only the user that owns the bucket may change it.")
	case op.has(eachObject):
		return nil
	}
	if err := r.recallUpload(); err != nil {
		return err
	}
	if tagging := r.header("X-Amz-Tagging"); tagging != "" && changes {
		r.tags, err = backend.ParseObjectTags(tagging)
		err = cmp.Or(err, r.may(r.bucket, wish{action: "s3:PutObjectTagging", grant: write, key: r.key}))
	}
	if err = cmp.Or(r.may(r.bucket, r.wish()), err); err != nil && r.http.IsHead() {
		r.http.Response.Header.Set("X-Amz-Bucket-Region", r.region()) // SDKs ask for it without a key
	}
	return err
}

// reauthorize checks the key and the bucket again at the end of a body. A client can hold that back for days.
func (r *request) reauthorize() error {
	if r.caller != nil {
		if _, err := r.freshKey(); err != nil {
			return err
		}
	}
	if r.bucket == nil {
		return nil
	}
	entry, _, err := r.lookUp(r.bucket.name)
	switch {
	case err != nil || entry == r.bucket.entry:
		return err
	case !bytes.Equal(entry.Path, r.bucket.entry.Path) && (entry.Folder == 0 || entry.Folder != r.bucket.entry.Folder):
		return denied("Another bucket has got this name during this request.")
	}
	return r.authorize()
}

// wish is something that a request wants to do in a bucket.
type wish struct {
	action               string
	grant                auth.Permission
	key, version, prefix string
	object               *objects.Object // its ACL counts; nil: that of the bucket does
	oldTags              bool            // the object is from a snapshot, so nothing says how it is tagged today
	anyVersion           bool            // version stands for all that a lifecycle rule may delete
}

func (w *wish) resource(b *bucket) string {
	if w.key == "" {
		return b.entry.Name
	}
	return b.entry.Name + "/" + w.key
}

// wish returns what the URL asks for.
func (r *request) wish() wish {
	return wish{action: r.operation.action, grant: r.operation.grant, key: r.key, version: r.parameter("versionId"), prefix: r.parameter("prefix")}
}

// may is the one place that decides by policy and ACL.
func (r *request) may(b *bucket, w wish) error {
	switch effect := r.decide(b, &w); {
	case effect == policy.Deny && !r.keyAllows(b, &w):
		return r.checkLimits(b, &w)
	case effect == policy.Deny && r.caller != nil:
		return s3err.GetExplicitDenyAccessErr(r.caller.Id, w.action, auth.ResourceArnPrefix+w.resource(b), "a resource-based policy")
	case effect == policy.Deny:
	case b.member, effect == policy.Allow && !(b.block().RestrictPublicBuckets && b.policy.IsPublic()):
		return nil
	case w.action == "s3:DeleteObject" && r.namesVersion(b, &w): // no ACL lets a guest destroy versions
	case b.grants(r.caller, &w):
		b.Bucket = b.ByACL() // the leader then stops the rest of the request at closed folders
		return nil
	}
	return errDenied
}

// find returns an object, if the caller may do that with it. The answer is about the very version that it has checked.
func (r *request) find(b *bucket, w wish, bytes bool) (_ *objects.Object, err error) {
	id, err := parseVersion(w.version)
	if err = cmp.Or(checkKey(w.key), err); err != nil {
		return nil, err
	}
	w.object, err = b.FindVersion(r.ctx, w.key, id, bytes)
	switch {
	case err == nil:
		return w.object, r.may(b, w)
	case !rpc.IsVerdict(err):
	case r.decide(b, &w) == policy.Deny:
		err = r.may(b, w)
	case !b.member && (!errors.Is(err, dfs.ENOENT) || r.may(b, wish{action: "s3:ListBucket", grant: read, prefix: w.key}) != nil):
		err = errDenied // only a guest that may list learns which keys are missing
	case !b.member && b.acl().opens(b.ownerID()):
		if _, again := b.Find(r.ctx, w.key, false); errors.Is(again, dfs.EACCES) { // an ACL lists no closed folder
			err = errDenied
		}
	}
	return nil, r.missing(b, &w, err)
}

// followKey reports whether the caller's folder has moved since its key was read. Its buckets have moved along.
func (r *request) followKey() bool {
	if r.caller == nil {
		return false
	}
	k, err := r.freshKey() // after a failure, the caller is a guest
	moved := err == nil && !bytes.Equal(k.Actor.GetPath(), r.caller.Actor.GetPath())
	if moved {
		r.caller = k
	}
	return moved
}

// freshKey reads the caller's key again. It fails if the request was admitted by another secret or policy, or by
// temporary credentials that have ended.
func (r *request) freshKey() (*metapb.AccessKey, error) {
	k, err := r.accessKey(r.caller.Id)
	if k == nil || k.Made != r.caller.Made || k.Secret != r.caller.Secret {
		return nil, cmp.Or(err, denied("The key has ended during this request."))
	} else if !bytes.Equal(k.Policy, r.caller.Policy) {
		return nil, denied("The policy of the key has changed during this request.")
	}
	if r.session != nil {
		if err := r.session.Check(k, time.Now()); err != nil {
			return nil, sessionRefusal(err)
		}
	}
	return k, nil
}
