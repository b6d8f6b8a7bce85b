package gateway

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/object"
	"dfs/proto/metapb"
)

// Names in metapb.Bucket.Settings. They are part of the disk format.
const (
	ownerSetting     = object.OwnerSetting  // the id of a key
	aclSetting       = "acl"                // JSON, see acl
	policySetting    = object.PolicySetting // as the client has sent it
	corsSetting      = "cors"               // likewise
	blockSetting     = "block"              // XML, see block
	ownershipSetting = "ownership"          // a word of S3
	aclScopeSetting  = "acl-scope"          // random, see acl
	tagsSetting      = "tags"               // as the query of a URL
)

// setTries is how often a setting is sent while other requests change the bucket.
const setTries = 8

// set changes a setting of a bucket. An empty value removes it.
func (r *request) set(setting string, value []byte) (err error) {
	b := r.bucket
	for try, now := 1, b.entry; ; try++ {
		if bytes.Equal(now.Settings[setting], value) {
			return nil
		}
		next := proto.CloneOf(now)
		next.Settings = map[string][]byte{}
		maps.Copy(next.Settings, now.Settings)
		if next.Settings[setting] = value; len(value) == 0 {
			delete(next.Settings, setting)
		}
		if err = r.store.PutBucket(r.ctx, &metapb.PutBucketRequest{Bucket: next}); !errors.Is(err, dfs.EEXIST) || try == setTries {
			return r.bucketFailure(err)
		}
		if now, _ = r.store.Named(r.ctx, b.name); now.GetMade() != b.entry.Made || !proto.Equal(now.Owner, b.entry.Owner) {
			return r.bucketFailure(err)
		}
	}
}

// removes returns the handler that removes a setting.
func removes(setting string) handler {
	return own(http.StatusNoContent, func(r *request) error { return r.set(setting, nil) })
}

// lacks returns the handler for a setting that no bucket has.
func lacks(code string) handler {
	return own(http.StatusOK, func(*request) error { return refusal(http.StatusNotFound, code, "The bucket has no such setting.") })
}

// says returns the handler for a setting that is the same for all buckets.
func says(root, content string) handler {
	return own(http.StatusOK, func(r *request) error {
		d := newDocument(root, 256)
		d.b = append(d.b, content...)
		r.document = d.end()
		return nil
	})
}

// setting returns a setting of a bucket. The library asks for the CORS rules before it knows the caller.
func (r *request) setting(setting string, absent s3err.ErrorCode) ([]byte, error) {
	entry, _, err := r.lookUp(r.bucketName)
	if err == nil && entry.Settings[setting] == nil {
		err = apiError(absent)
	}
	return entry.GetSettings()[setting], err
}

func (*calls) PutBucketCors(ctx context.Context, _ string, rules []byte) error {
	return requestOf(ctx).set(corsSetting, rules)
}

func (*calls) GetBucketCors(ctx context.Context, _ string) ([]byte, error) {
	r := requestOf(ctx)
	rules, err := r.setting(corsSetting, s3err.ErrNoSuchCORSConfiguration)
	if len(r.cfg.Origins) == 0 || r.bucket != nil || !errors.Is(err, apiError(s3err.ErrNoSuchCORSConfiguration)) { // with a bucket, the client itself asks
		return rules, err
	}
	d := &document{root: "CORSConfiguration"}
	d.open(d.root)
	d.open("CORSRule")
	for name, values := range map[string][]string{
		"AllowedOrigin": r.cfg.Origins, "AllowedMethod": {"GET", "HEAD", "PUT", "POST", "DELETE"}, "AllowedHeader": {"*"}, "ExposeHeader": {"ETag", "*"},
	} {
		for _, value := range values {
			d.text(name, value)
		}
	}
	d.close("CORSRule")
	return d.end(), nil
}

func (*calls) PutBucketTagging(ctx context.Context, _ string, tags map[string]string) error {
	return requestOf(ctx).set(tagsSetting, []byte(encodePairs(tags)))
}

func (*calls) GetBucketTagging(ctx context.Context, _ string) (map[string]string, error) {
	tags, err := requestOf(ctx).setting(tagsSetting, s3err.ErrBucketTaggingNotFound)
	return decodePairs(string(tags)), err
}

func (*calls) PutBucketOwnershipControls(ctx context.Context, _ string, o types.ObjectOwnership) error {
	r := requestOf(ctx)
	if o == withoutACLs && r.bucket.acl().opens(r.bucket.ownerID()) {
		return apiError(s3err.ErrInvalidBucketAclWithObjectOwnership)
	}
	if had := r.bucket.entry.Settings; had[ownerSetting] == nil && had[ownershipSetting] == nil && had[aclScopeSetting] == nil { // an admin's bucket, which has had no ACLs
		scope, err := r.newACLScope(r.bucket)
		if err == nil {
			err = r.set(aclScopeSetting, scope)
		}
		if err != nil {
			return r.bucketFailure(err)
		}
	}
	return r.set(ownershipSetting, []byte(o))
}

func (*calls) GetBucketOwnershipControls(ctx context.Context, _ string) (types.ObjectOwnership, error) {
	if o := requestOf(ctx).bucket.ownership(); o != "" {
		return o, nil
	}
	return "", apiError(s3err.ErrOwnershipControlsNotFound)
}

// GetBucketVersioning and GetObjectLockConfiguration tell the library that it has no locks to check.
func (*calls) GetBucketVersioning(context.Context, string) (none s3response.GetBucketVersioningOutput, _ error) {
	return none, nil
}

func (*calls) GetObjectLockConfiguration(context.Context, string) ([]byte, error) {
	return nil, apiError(s3err.ErrObjectLockConfigurationNotFound)
}
