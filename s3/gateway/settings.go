package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/proto/metapb"
)

// Names in metapb.Bucket.Settings. They are part of the disk format.
const (
	ownerSetting     = "owner"     // the id of a key
	aclSetting       = "acl"       // JSON, see auth.ACL
	policySetting    = "policy"    // as the client has sent it
	corsSetting      = "cors"      // likewise
	ownershipSetting = "ownership" // a word of S3
	tagsSetting      = "tags"      // as the query of a URL
)

// setTries is how often a setting is sent while other requests change the bucket.
const setTries = 8

// set changes a setting of a bucket. An empty value removes it.
func (r *request) set(name, setting string, value []byte) error {
	b, err := r.enterAsOwner(name)
	if err != nil {
		return err
	}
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
		if now, _ = r.store.Named(r.ctx, name); now.GetMade() != b.entry.Made || !proto.Equal(now.Owner, b.entry.Owner) {
			return r.bucketFailure(err)
		}
	}
}

// setting returns a setting of a bucket. The library asks for the CORS rules before it knows the caller.
func (r *request) setting(name, setting string, absent s3err.ErrorCode) ([]byte, error) {
	entry, _, err := r.lookUp(name)
	if err == nil && entry.Settings[setting] == nil {
		err = apiError(absent)
	}
	return entry.GetSettings()[setting], err
}

func (*calls) PutBucketPolicy(ctx context.Context, name string, policy []byte) error {
	// The library ignores other fields. A misspelt condition would open the bucket, and a denial without a principal would stop nobody.
	var doc struct {
		Version, ID string
		Statement   []struct{ Sid, Effect, Principal, Action, Resource, Condition any }
	}
	d := json.NewDecoder(bytes.NewReader(policy))
	d.DisallowUnknownFields()
	err := d.Decode(&doc)
	for _, s := range doc.Statement {
		if err == nil && (s.Principal == nil || s.Action == nil || s.Resource == nil) {
			err = errors.New("a statement needs Principal, Action and Resource")
		}
	}
	if err != nil {
		return refusal(http.StatusBadRequest, "MalformedPolicy", err.Error())
	}
	return requestOf(ctx).set(name, policySetting, policy)
}

func (*calls) DeleteBucketPolicy(ctx context.Context, name string) error {
	return requestOf(ctx).set(name, policySetting, nil)
}

func (*calls) PutBucketCors(ctx context.Context, name string, rules []byte) error {
	return requestOf(ctx).set(name, corsSetting, rules)
}

func (*calls) GetBucketCors(ctx context.Context, name string) ([]byte, error) {
	return requestOf(ctx).setting(name, corsSetting, s3err.ErrNoSuchCORSConfiguration)
}

func (*calls) DeleteBucketCors(ctx context.Context, name string) error {
	return requestOf(ctx).set(name, corsSetting, nil)
}

func (*calls) PutBucketTagging(ctx context.Context, name string, tags map[string]string) error {
	return requestOf(ctx).set(name, tagsSetting, []byte(encodePairs(tags)))
}

func (*calls) GetBucketTagging(ctx context.Context, name string) (map[string]string, error) {
	tags, err := requestOf(ctx).setting(name, tagsSetting, s3err.ErrBucketTaggingNotFound)
	return decodePairs(string(tags)), err
}

func (*calls) DeleteBucketTagging(ctx context.Context, name string) error {
	return requestOf(ctx).set(name, tagsSetting, nil)
}

func (*calls) PutBucketOwnershipControls(ctx context.Context, name string, o types.ObjectOwnership) error {
	return requestOf(ctx).set(name, ownershipSetting, []byte(o))
}

func (*calls) GetBucketOwnershipControls(ctx context.Context, name string) (types.ObjectOwnership, error) {
	o, err := requestOf(ctx).setting(name, ownershipSetting, s3err.ErrOwnershipControlsNotFound)
	return types.ObjectOwnership(o), err
}

func (*calls) DeleteBucketOwnershipControls(ctx context.Context, name string) error {
	return requestOf(ctx).set(name, ownershipSetting, nil)
}

// GetBucketVersioning says that versioning was never enabled.
func (*calls) GetBucketVersioning(context.Context, string) (none s3response.GetBucketVersioningOutput, _ error) {
	return none, nil
}

func (*calls) GetObjectLockConfiguration(context.Context, string) ([]byte, error) {
	return nil, apiError(s3err.ErrObjectLockConfigurationNotFound)
}
