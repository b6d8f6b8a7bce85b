package gateway

import (
	"cmp"
	"context"
	"io"
	"net/url"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs/client/objects"
	"dfs/object"
)

// original is the source of a copy.
type original struct {
	*objects.Object
	bucket *bucket
	key    string
}

// original finds the source of a copy, and checks its conditions.
func (r *request) original(header, owner string) (o original, err error) {
	name, key, version, err := backend.ParseCopySource(header)
	if err != nil {
		return o, err
	}
	// The library has checked the policy for the bucket that it has entered, and with a version as a part of the key.
	if !slices.ContainsFunc(r.entered, func(b *bucket) bool { return b.name == name }) {
		return o, s3err.GetInvalidArgumentErr(s3err.InvalidArgCopySourceBucket, header)
	}
	o.key = key
	o.bucket, o.Object, err = r.find(name, key, version, false)
	whole, _ := url.QueryUnescape(header)
	switch {
	case err != nil:
		return o, err
	case whole != name+"/"+key && o.bucket.entry.Settings[policySetting] != nil:
		return o, notImplemented("a copy of a version from a bucket with a policy: leave out the versionId")
	case owner != "" && owner != o.bucket.ownerID():
		return o, apiError(s3err.ErrAccessDenied)
	}
	return o, r.meets(o.Object, "X-Amz-Copy-Source-")
}

// digestOf reads bytes of an object for their digest.
func (r *request) digestOf(o *objects.Object, off, n int64, algorithm types.ChecksumAlgorithm) (none object.Digest, _ error) {
	if n == o.Size() && len(o.Digest.ETag) == len(object.EmptyETag) && parseChecksum(o.Digest.Checksum).algorithm == cmp.Or(algorithm, usualAlgorithm) {
		return o.Digest, nil
	}
	from, err := r.store.Open(r.ctx, o, off, n)
	if err != nil {
		return none, err
	}
	defer from.Close()
	d, err := newDigester(from, checksum{algorithm: algorithm}, nil)
	if err != nil {
		return none, err
	}
	_, err = io.Copy(io.Discard, d)
	return d.digest(), err
}

// copiedXattrs returns the extended attributes of a copy.
func copiedXattrs(from original, in *s3response.CopyObjectInput) ([]object.Xattr, error) {
	h, meta := headers{in.ContentType, in.ContentEncoding, in.ContentDisposition, in.ContentLanguage, in.CacheControl, in.Expires, in.WebsiteRedirectLocation}, in.Metadata
	if in.MetadataDirective != types.MetadataDirectiveReplace {
		h, meta = headersOf(from.Object, from.key)
		h[len(h)-1] = in.WebsiteRedirectLocation // S3 does not copy it
	}
	list, err := h.xattrs(meta, *in.Tagging)
	if in.TaggingDirective != types.TaggingDirectiveReplace {
		list = withXattr(list, tagsXattr, from.Xattr(tagsXattr))
	}
	return withXattr(list, partsXattr, from.Xattr(partsXattr)), err
}

func (*calls) CopyObject(ctx context.Context, in s3response.CopyObjectInput) (out s3response.CopyObjectOutput, _ error) {
	r := requestOf(ctx)
	b, err := r.enterToWrite(*in.Bucket)
	if err != nil {
		return out, err
	}
	err = r.whileStale(func() error {
		from, err := r.original(*in.CopySource, *in.ExpectedSourceBucketOwner)
		if err != nil {
			return err
		}
		if from.bucket == b && from.key == *in.Key && in.MetadataDirective != types.MetadataDirectiveReplace {
			return apiError(s3err.ErrInvalidCopyDest)
		}
		t, digest := objects.Target{Key: *in.Key, If: r.condition(), Size: from.Size()}, from.Digest
		t.Xattrs, err = copiedXattrs(from, &in)
		if err == nil && (in.ChecksumAlgorithm != "" || t.Size == 0 && digest.ETag == "") {
			digest, err = r.digestOf(from.Object, 0, t.Size, in.ChecksumAlgorithm)
		}
		if err != nil {
			return err
		}
		digest.ETag = cmp.Or(digest.ETag, from.ETag()) // without one, its metadata would not count
		o, err := b.Join(r.ctx, t, digest, from.Range(0, t.Size))
		if err == nil {
			sum := parseChecksum(digest.Checksum)
			out.CopyObjectResult = &s3response.CopyObjectResult{ETag: quoted(o.ETag()), LastModified: new(timeOf(o.Attr.Mtime.Sec)), ChecksumType: sum.kind()}
			sum.into(out.CopyObjectResult)
		}
		return err
	})
	return out, err
}

func (*calls) UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput) (out s3response.CopyPartResult, _ error) {
	r := requestOf(ctx)
	u, err := r.multipart(*in.Bucket, *in.Key, *in.UploadId, r.enterToWrite)
	if err != nil {
		return out, err
	}
	err = r.whileStale(func() error {
		from, err := r.original(*in.CopySource, *in.ExpectedSourceBucketOwner)
		if err != nil {
			return err
		}
		off, n, err := backend.ParseCopySourceRange(from.Size(), *in.CopySourceRange)
		if n = min(n, from.Size()-off); err == nil && n > putMax {
			err = s3err.GetCopySourceObjectTooLargeErr(putMax)
		}
		if err != nil {
			return err
		}
		digest, err := r.digestOf(from.Object, off, n, u.algorithm)
		if err != nil {
			return err
		}
		o, err := u.Uploads().Join(r.ctx, *u.part(*in.PartNumber, n), digest, from.Range(off, n))
		if err != nil {
			return err
		}
		if out.ETag, out.LastModified = quoted(o.ETag()), timeOf(o.Attr.Mtime.Sec); u.algorithm != "" {
			parseChecksum(digest.Checksum).into(&out)
		}
		return u.checkAlive(r.ctx)
	})
	return out, err
}
