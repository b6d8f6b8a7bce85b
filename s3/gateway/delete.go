package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/protocol/allowance"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

func (r *request) removalOf(id types.ObjectIdentifier) (_ objects.Removal, err error) {
	x := objects.Removal{Key: r.trimmed(aws.ToString(id.Key)), If: object.Condition{Match: unquoted(aws.ToString(id.ETag)), Size: id.Size}}
	if id.LastModifiedTime != nil {
		x.If.Mtime = new(id.LastModifiedTime.Unix())
	}
	x.Version, err = parseVersion(aws.ToString(id.VersionId))
	x.Bypass = r.bypasses(x.Key)
	return x, cmp.Or(checkKey(x.Key), err)
}

// removed returns the answer to a removal. An absent key is no error, unless the client has named its ETag: then another one has won.
func (r *request) removed(x objects.Removal, err error) error {
	if errors.Is(err, dfs.ENOENT) && (x.If.Match == "" || x.Version > object.NullVersion) {
		return nil
	} else if errors.Is(err, object.Nested) {
		return invalid("This bucket has no versions. Delete the version through the bucket around or within it that has them.")
	}
	return r.failure(err)
}

func (*calls) DeleteObject(ctx context.Context, in *s3.DeleteObjectInput) (*s3.DeleteObjectOutput, error) {
	r := requestOf(ctx)
	x, err := r.removalOf(types.ObjectIdentifier{Key: in.Key, VersionId: in.VersionId, ETag: new(r.header("If-Match")), Size: in.IfMatchSize, LastModifiedTime: in.IfMatchLastModifiedTime})
	if err != nil {
		return nil, err
	}
	if x.If.Mtime == nil && r.header("X-Amz-If-Match-Last-Modified-Time") != "" || x.If.Size == nil && r.header("X-Amz-If-Match-Size") != "" {
		return nil, apiError(s3err.ErrPreconditionFailed) // the library drops a time in the future, and a value that it cannot read
	}
	if err := r.refuseForce(x.Key); err != nil {
		return nil, err
	}
	gone, errs := r.bucket.RemoveVersions(r.ctx, x)
	if errs[0] == nil {
		r.tellVersion(gone[0])
	}
	return &s3.DeleteObjectOutput{}, r.removed(x, errs[0])
}

// refuseForce refuses MinIO's forced deletion where it means more than a plain one: all versions, or all keys of a folder.
func (r *request) refuseForce(key string) error {
	if !strings.EqualFold(r.header("X-Minio-Force-Delete"), "true") {
		return nil
	}
	v, err := r.versioning(r.bucket)
	folder := strings.TrimSuffix(key, "/") + "/"
	below, listErr := r.bucket.List(r.ctx, objects.Query{Prefix: folder, After: folder, Limit: 1})
	if v != nil || len(below.GetKeys()) > 0 {
		return notImplemented("a forced deletion of versions or of a folder: use 'mc rm --recursive --versions --force'")
	}
	return r.failure(cmp.Or(err, listErr))
}

func (r *request) deleteObjects() error {
	var in struct {
		Quiet  bool
		Object []struct {
			types.ObjectIdentifier
			Changed string `xml:"LastModifiedTime"` // in the form of HTTP
		}
	}
	text := r.http.Request.Body()
	if bytes.Count(text, []byte("<")) > 16*object.PageMax || xml.Unmarshal(text, &in) != nil || len(in.Object) > object.PageMax { // the count bounds the memory
		return apiError(s3err.ErrMalformedXML)
	}
	r.account().Charge(allowance.Operations, max(len(in.Object)-1, 0)) // each key is an operation, and the request was one
	var out s3response.DeleteResult
	var ids []types.ObjectIdentifier
	var list []objects.Removal
	for _, named := range in.Object {
		id, w := named.ObjectIdentifier, r.wish()
		if id.LastModifiedTime = utils.ParsePreconditionDateHeader(named.Changed); id.LastModifiedTime == nil && named.Changed != "" {
			return apiError(s3err.ErrMalformedXML)
		}
		x, err := r.removalOf(id)
		w.key, w.version = x.Key, aws.ToString(id.VersionId)
		if err == nil {
			err = r.may(r.bucket, w)
		}
		if err != nil {
			out.Error = append(out.Error, s3err.ObjectDeleteError(id.Key, id.VersionId, err))
		} else {
			ids, list = append(ids, id), append(list, x)
		}
	}
	gone, errs := r.bucket.RemoveVersions(r.ctx, list...)
	for i, err := range errs {
		if err != nil && (!rpc.IsVerdict(err) || errors.Is(err, dfs.ENXIO)) {
			return err
		}
		if err = r.removed(list[i], err); err != nil {
			out.Error = append(out.Error, s3err.ObjectDeleteError(ids[i].Key, ids[i].VersionId, err))
		} else if !in.Quiet {
			x := types.DeletedObject{Key: ids[i].Key, VersionId: ids[i].VersionId}
			if gone[i]&object.MarkerBit != 0 {
				x.DeleteMarker, x.DeleteMarkerVersionId = new(true), new((gone[i] &^ object.MarkerBit).String())
			}
			out.Deleted = append(out.Deleted, x)
		}
	}
	return r.marshal(out)
}

// removeAll removes all keys with a prefix.
func removeAll(ctx context.Context, b objects.Bucket, prefix string) error {
	return b.Pages(ctx, objects.Query{Prefix: prefix}, func(keys []*metapb.ListedKey) error {
		list := make([]objects.Removal, len(keys))
		for i, k := range keys {
			list[i].Key = k.Key
		}
		return cmp.Or(slices.DeleteFunc(b.Remove(ctx, list...), func(err error) bool { return errors.Is(err, dfs.ENOENT) })...)
	})
}
