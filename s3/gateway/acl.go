package gateway

import (
	"context"
	"encoding/xml"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3err"
)

// Buckets have ACLs. An object is always private, because the permissions of its file decide.

func (b *bucket) privateACL() auth.ACL {
	return auth.ACL{Owner: b.ownerID(), Grantees: []auth.Grantee{{Permission: auth.PermissionFullControl, Access: b.ownerID(), Type: types.TypeCanonicalUser}}}
}

func (b *bucket) acl() (auth.ACL, error) {
	stored := b.entry.Settings[aclSetting]
	if stored == nil || string(b.entry.Settings[ownershipSetting]) == string(types.ObjectOwnershipBucketOwnerEnforced) {
		return b.privateACL(), nil
	}
	return auth.ParseACL(stored)
}

func aclDocument(acl auth.ACL) []byte {
	d := newDocument("AccessControlPolicy", 1024)
	d.user("Owner", acl.Owner)
	d.open("AccessControlList")
	for i, g := range acl.Grantees {
		if slices.Contains(acl.Grantees[:i], g) { // the library adds the owner's grant to each list
			continue
		}
		d.open("Grant")
		d.open(`Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="` + string(g.Type) + `"`)
		if g.Type == types.TypeGroup {
			d.text("URI", "http://acs.amazonaws.com/groups/global/AllUsers")
		} else {
			d.text("ID", g.Access)
			d.text("DisplayName", g.Access)
		}
		d.close("Grantee")
		d.text("Permission", string(g.Permission))
		d.close("Grant")
	}
	d.close("AccessControlList")
	return d.end()
}

func (*calls) PutBucketAcl(ctx context.Context, name string, acl []byte) error {
	return requestOf(ctx).set(name, aclSetting, acl)
}

func (*calls) GetObjectAcl(ctx context.Context, in *s3.GetObjectAclInput) (*s3.GetObjectAclOutput, error) {
	r := requestOf(ctx)
	b, _, err := r.find(*in.Bucket, *in.Key, "", false)
	if err == nil {
		r.document = aclDocument(b.privateACL())
	}
	return nil, err
}

// PutObjectAcl accepts only the ACL that each object has. Some clients set it after each copy.
func (*calls) PutObjectAcl(ctx context.Context, in *s3.PutObjectAclInput) error {
	r := requestOf(ctx)
	b, _, err := r.find(*in.Bucket, *in.Key, "", false)
	if err != nil {
		return err
	}
	var policy auth.AccessControlPolicy
	if body := r.http.Request.Body(); len(body) > 0 && xml.Unmarshal(body, &policy) != nil {
		return apiError(s3err.ErrMalformedACL)
	}
	if !slices.Contains([]types.ObjectCannedACL{"", "private", "bucket-owner-read", "bucket-owner-full-control"}, in.ACL) ||
		*in.GrantFullControl+*in.GrantRead+*in.GrantReadACP+*in.GrantWrite+*in.GrantWriteACP != "" ||
		slices.ContainsFunc(policy.AccessControlList.Grants, func(g auth.Grant) bool { return g.Grantee == nil || g.Grantee.ID != b.ownerID() }) {
		return notImplemented("ACLs of objects: use a bucket policy")
	}
	return nil
}
