package gateway

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"

	"dfs/internal/cli/input"
	"dfs/internal/protocol/format"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
)

// policyOf returns the policy of a bucket, or nil.
func (g *Gateway) policyOf(b *metapb.Bucket) (policy.Policy, error) {
	text := b.Settings[policySetting]
	if text == nil {
		return nil, nil
	}
	parsed := g.policies.get(b, func() policy.Policy {
		p, err := policy.Parse(text, b.Name)
		if err != nil {
			g.cfg.Logger.Warn("the policy of a bucket has a mistake: put it again", "bucket", b.Name, "err", err)
			p, _ = policy.ParseStored(text, b.Name) // nil says it
		}
		return p
	})
	if parsed == nil {
		return nil, denied("This gateway cannot read the policy of the bucket: upgrade it, or put the policy again.")
	}
	return parsed, nil
}

var errKeyPolicy = denied("The policy of this key does not allow that: see 'dfs s3 key policy'.")

// limitsOf returns the policy of a key, or nil.
func (g *Gateway) limitsOf(k *metapb.AccessKey) (policy.Policy, error) {
	if len(k.GetPolicy()) == 0 {
		return nil, nil
	}
	parsed := g.keyPolicies.get(k, func() policy.Policy {
		p, _ := policy.ParseForKey(k.Policy) // nil says it
		return p
	})
	if parsed == nil {
		return nil, denied("This gateway cannot read the policy of the key: upgrade it.")
	}
	return parsed, nil
}

// keyAllows asks the policy of the caller's key, and that of its temporary credentials.
func (r *request) keyAllows(b *bucket, w *wish) bool { return r.checkLimits(b, w) == nil }

// checkLimits is keyAllows with the reason.
func (r *request) checkLimits(b *bucket, w *wish) error {
	switch {
	case !r.sessionCovers(w.action):
		return errSessionScope
	case !r.allowedBy(r.limits, b, w):
		return errKeyPolicy
	case !r.allowedBy(r.sessionLimits, b, w):
		return errSessionPolicy
	}
	return nil
}

// allowedBy asks a policy that limits the caller. A snapshot needs the right under both names.
func (r *request) allowedBy(limits policy.Policy, b *bucket, w *wish) bool {
	if limits == nil {
		return true
	}
	if w.action == "s3:ListBucketVersions" && r.ask(limits, b, w) == policy.Silent { // as in MinIO
		w = &wish{action: "s3:ListBucket", prefix: w.prefix}
	}
	if w.action == "s3:PutObjectTagging" && r.operation.action == "s3:PutObject" &&
		r.ask(limits, b, w) == policy.Silent && !limits.Covers(r.question(b, w)) { // likewise, unless an Allow limits the tags
		w = &wish{action: "s3:PutObject", key: w.key}
	}
	if b.snapshot != "" && w.key != "" {
		w = new(*w)
		w.oldTags = true
	}
	if allows := r.ask(limits, b, w) == policy.Allow; !allows || b.snapshot == "" {
		return allows
	}
	name := b.entry.Name + object.SnapshotMark + strings.Trim(b.snapshot, "-.") // as the leader finds it
	return r.allowedBy(limits, &bucket{entry: &metapb.Bucket{Name: name}, spelt: true}, w)
}

// keyLists reports whether the policy of the caller's key lets it know of a bucket.
func (r *request) keyLists(entry *metapb.Bucket) bool {
	b := &bucket{entry: entry}
	return r.keyAllows(b, &wish{action: "s3:ListBucket"}) || r.keyAllows(b, &wish{action: "s3:GetBucketLocation"})
}

// decide asks the policy of a bucket. That of the key can only deny.
func (r *request) decide(b *bucket, w *wish) policy.Effect {
	switch {
	case !r.keyAllows(b, w):
		return policy.Deny
	case b.policy == nil:
		return policy.Silent
	}
	return r.ask(b.policy, b, w)
}

func (r *request) question(b *bucket, w *wish) *policy.Request {
	q := &policy.Request{Caller: r.caller.GetId(), Actions: []string{w.action}, Resource: w.resource(b), Snapshot: b.spelt, Trimmed: r.cfg.TrimSlashes, Values: func(name, tag string) []string { return r.values(w, name, tag) }}
	q.Unknown = func(name string) bool {
		return name == "aws:sourceip" && !r.source().IsValid() || name == "s3:signatureage" && r.caller != nil && r.signedAt().IsZero() ||
			name == "s3:existingobjecttag" && w.oldTags || name == "s3:versionid" && w.anyVersion
	}
	if r.operation.name == "HeadBucket" || r.operation.name == "ListAllMyBuckets" { // MinIO has actions of these names
		q.Actions = append(q.Actions, "s3:"+r.operation.name)
	}
	if w.action == "s3:GetObjectAttributes" { // it tells what a HEAD does
		q.Actions = append(q.Actions, "s3:GetObject")
	}
	if w.action == "s3:ListBucketVersions" {
		q.Denied = []string{"s3:ListBucket"}
	}
	if w.version != "" && w.key != "" && !r.asks("retention", "legal-hold") && w.action != "s3:PutObject" {
		plain := q.Actions
		for _, name := range plain {
			q.Actions = append(q.Actions, strings.Replace(name, "Object", "ObjectVersion", 1))
		}
		if r.namesVersion(b, w) { // the right to an object is none to its past
			q.Actions, q.Denied = q.Actions[len(plain):], plain
		}
	}
	return q
}

func (r *request) ask(p policy.Policy, b *bucket, w *wish) policy.Effect {
	effect := p.Decide(r.question(b, w))
	if effect == policy.Deny || w.object == nil || !strings.HasSuffix(w.object.Xattr(tagsXattr), object.StaleTags) {
		return effect
	}
	// The tags were set for other data, so they can still deny a request, but not allow one.
	untagged := *w
	untagged.object = nil
	if without := r.ask(p, b, &untagged); without != policy.Allow {
		return without
	}
	return effect
}

// values is policy.Request.Values.
func (r *request) values(w *wish, name, tag string) []string {
	value, present := "", false
	switch _, short, _ := strings.Cut(name, ":"); short {
	case "currenttime":
		value = r.op.Began.UTC().Format(time.RFC3339)
	case "epochtime":
		value = strconv.FormatInt(r.op.Began.Unix(), 10)
	case "securetransport":
		value = strconv.FormatBool(r.isSecure())
	case "sourceip":
		value = r.source().String()
	case "useragent":
		value = r.header("User-Agent")
	case "userid", "username":
		value = r.caller.GetId()
	case "signatureversion":
		value = r.signature
	case "authtype":
		value = r.authType()
	case "signatureage":
		if r.caller != nil {
			value = strconv.FormatInt(r.op.Began.Sub(r.signedAt()).Milliseconds(), 10)
		}
	case "principaltype":
		if value = "User"; r.caller == nil {
			value = "Anonymous"
		}
	case "objectcreationoperation": // of a multipart upload, only the completion makes the object
		if w.action == "s3:PutObject" {
			value = strconv.FormatBool(!r.asks("uploads", "uploadId") || r.operation.name == "CompleteMultipartUpload")
		}
	case "versionid":
		value = w.version
	case "prefix":
		value, present = w.prefix, r.asks("prefix")
	case "delimiter", "max-keys":
		value = r.parameter(short)
	case "existingobjecttag":
		if w.object != nil {
			value, present = decodePairs(w.object.Xattr(tagsXattr))[tag]
		}
	case "requestobjecttag":
		value, present = r.tags[tag]
	case "requestobjecttagkeys":
		return slices.Collect(maps.Keys(r.tags))
	case "object-lock-mode", "object-lock-retain-until-date", "object-lock-remaining-retention-days", "object-lock-legal-hold":
		value = r.lockValue(short)
	case "x-amz-copy-source":
		if bucket, key, _, err := backend.ParseCopySource(r.header(short)); err == nil {
			value = bucket + "/" + r.trimmed(key)
		}
	default:
		value = cmp.Or(r.begun[short], r.header(short))
	}
	if value == "" && !present {
		return nil
	}
	return []string{value}
}

func (r *request) putPolicy() error {
	const malformed = "MalformedPolicy"
	text := []byte(input.Text(string(r.http.Request.Body())))
	p, err := policy.Parse(text, r.bucketName)
	switch {
	case err != nil:
		return refusal(http.StatusBadRequest, malformed, err.Error())
	case p.IsPublic() && r.bucket.block().BlockPublicPolicy:
		return denied("The public access block of the bucket allows no public policy.")
	}
	if err := r.checkKeys(malformed, p.Keys()...); err != nil {
		return err
	}
	if p.Allows() {
		if err := r.mayInvite(); err != nil {
			return err
		}
	}
	return r.set(policySetting, text)
}

// mayInvite refuses a key that would get a group by coming back as a guest. Below format.GuestGroups, the bucket may have groups that no key has.
func (r *request) mayInvite() error {
	gid, lacks := r.bucket.lackedGroup()
	if !lacks {
		return nil
	}
	if _, err := r.versioning(r.bucket); err != nil || r.bucket.about.GetLevel() < format.GuestGroups {
		return err
	}
	return denied(fmt.Sprintf("Guests act with the groups of the bucket's owner, and this key lacks the group %d. Use a key that has it.", gid))
}

func (*calls) GetBucketPolicy(ctx context.Context, _ string) ([]byte, error) {
	return requestOf(ctx).setting(policySetting, s3err.ErrNoSuchBucketPolicy)
}

func (r *request) getPolicyStatus() error {
	d := newDocument("PolicyStatus", 256)
	d.text("IsPublic", strconv.FormatBool(r.bucket.policy.IsPublic() || r.bucket.acl().isPublic()))
	r.document = d.end()
	return nil
}

// block is the guards of a bucket against becoming public by mistake.
type block struct {
	XMLName xml.Name `xml:"PublicAccessBlockConfiguration"`

	BlockPublicAcls, IgnorePublicAcls, BlockPublicPolicy, RestrictPublicBuckets bool
}

func (b *bucket) block() (guards block) {
	if text := b.entry.Settings[blockSetting]; text != nil {
		_ = xml.Unmarshal(text, &guards) // putBlock has written it
	}
	return guards
}

func (r *request) putBlock() error {
	var guards block
	if err := r.unmarshalWhole(&guards); err != nil {
		return err
	}
	text, err := xml.Marshal(guards)
	if err != nil {
		return err
	}
	return r.set(blockSetting, text)
}

func (r *request) getBlock() error {
	if r.bucket.entry.Settings[blockSetting] == nil {
		return refusal(http.StatusNotFound, "NoSuchPublicAccessBlockConfiguration", "The bucket has no public access block.")
	}
	return r.marshal(r.bucket.block())
}
