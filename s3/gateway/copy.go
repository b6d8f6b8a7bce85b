package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
)

// original is the source of a copy.
type original struct {
	*objects.Object
	bucket *bucket
	key    string
}

// versionMark stands between the key and the version in the source of a copy.
const versionMark = "?versionId="

// original finds the source of a copy, and checks its conditions.
func (r *request) original(header, owner string) (o original, err error) {
	name, key, version, err := backend.ParseCopySource(header)
	if err != nil {
		return o, err
	}
	if i := strings.LastIndex(version, versionMark); i >= 0 { // the library has cut at a mark within the key
		key, version = key+versionMark+version[:i], version[i+len(versionMark):]
	}
	if o.bucket, err = r.enter(name, owner); err != nil {
		return o, err
	}
	target, key := "", r.trimmed(key)
	if o.bucket.entry.Name == r.bucket.entry.Name {
		target = r.key
	}
	o.key, o.bucket.Bucket = key, o.bucket.CopiedTo(target)
	if o.Object, err = r.find(o.bucket, wish{action: "s3:GetObject", grant: read, key: key, version: version}, false); err != nil {
		return o, err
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
	d, err := newDigester(limitedSource{r, from}, checksum{algorithm: algorithm}, nil)
	if err != nil {
		return none, err
	}
	_, err = io.Copy(io.Discard, d)
	return d.digest(), err
}

// copiedXattrs returns the extended attributes of a copy.
func (r *request) copiedXattrs(from original, in *s3response.CopyObjectInput) ([]object.Xattr, error) {
	h, meta := headers{in.ContentType, in.ContentEncoding, in.ContentDisposition, in.ContentLanguage, in.CacheControl, in.Expires, in.WebsiteRedirectLocation}, in.Metadata
	if in.MetadataDirective != types.MetadataDirectiveReplace {
		h, meta = headersOf(from.Object, from.key)
		h[len(h)-1] = in.WebsiteRedirectLocation // S3 does not copy it
	}
	list, err := r.xattrs(h, meta)
	if in.TaggingDirective != types.TaggingDirectiveReplace {
		list = withXattr(list, tagsXattr, from.Xattr(tagsXattr))
	}
	return withXattr(withXattr(list, partsXattr, from.Xattr(partsXattr)), sumsXattr, from.Xattr(sumsXattr)), err
}

func (*calls) CopyObject(ctx context.Context, in s3response.CopyObjectInput) (out s3response.CopyObjectOutput, _ error) {
	r := requestOf(ctx)
	b := r.bucket
	err := r.whileStale(func() error {
		from, err := r.original(*in.CopySource, *in.ExpectedSourceBucketOwner)
		if err != nil {
			return err
		}
		same, byID := from.bucket.name == b.name && from.key == *in.Key, strings.Contains(*in.CopySource, versionMark)
		var home dfs.Layout
		if same && r.header("X-Amz-Storage-Class") == object.Standard {
			if home, err = r.homeOf(from); err != nil {
				return err
			}
		}
		if same && !byID && home == 0 && in.MetadataDirective != types.MetadataDirectiveReplace && in.TaggingDirective != types.TaggingDirectiveReplace {
			return apiError(s3err.ErrInvalidCopyDest)
		}
		t, digest := objects.Target{Key: *in.Key, If: r.condition(), Size: from.Size(), Rights: from.Rights, Lock: r.lock, Origin: object.ByCopy}, from.Digest
		t.Xattrs, err = r.copiedXattrs(from, &in)
		// The copy of an upload in parts is one piece, with its MD5. AWS makes no larger copy than putMax.
		joins := (!same || byID || from.Version != 0) && from.Xattr(partsXattr) != "" && strings.Contains(digest.ETag, "-") && t.Size <= putMax
		if joins {
			t.Xattrs = withXattr(withXattr(t.Xattrs, partsXattr, ""), sumsXattr, "")
		}
		if err == nil && (joins || in.ChecksumAlgorithm != "" || t.Size == 0 && digest.ETag == "") {
			digest, err = r.digestOf(from.Object, 0, t.Size, cmp.Or(in.ChecksumAlgorithm, parseChecksum(digest.Checksum).algorithm))
		}
		if err != nil {
			return err
		}
		digest.ETag = cmp.Or(digest.ETag, from.ETag()) // without one, its metadata would not count
		var o *objects.Object
		// The file stays, for the programs that have it open. Hard links must keep their metadata, and an old version has no name.
		stays := same && from.Attr.IsFile() && from.Attr.Nlink == 1
		if own := t; stays {
			own.Xattrs = withXattr(slices.Clone(t.Xattrs), object.UploadXattr, from.Xattr(object.UploadXattr)) // a purge finds the parts by it
			o, err = b.Relabel(r.ctx, &own, digest, from.Object)
		}
		if !stays || from.Version != 0 && errors.Is(err, dfs.EACCES) { // a new version needs only the folder
			o, err = r.join(t, digest, from, same && !from.Old)
		} else if err == nil && home != 0 {
			err = r.bringBack(o, home)
		} else if err == nil && o.Version != 0 && !errors.Is(r.needLocks(), object.NoLocks) { // the bucket's default may have locked it
			err = r.protect(o.Version)
		}
		if err == nil {
			sum := parseChecksum(digest.Checksum)
			out.CopyObjectResult = &s3response.CopyObjectResult{ETag: quoted(o.ETag()), LastModified: new(timeOf(o.Attr.Mtime.Sec)), ChecksumType: sum.kind()}
			out.VersionId, out.CopySourceVersionId = new(newVersion(o)), new(from.Version.String())
			r.setHeader("ETag", *quoted(o.ETag()))
			sum.into(out.CopyObjectResult)
		}
		return err
	})
	return out, err
}

// join makes a copy as a new file. One onto itself must undo no write and no removal that comes meanwhile.
func (r *request) join(t objects.Target, digest object.Digest, from original, ontoItself bool) (*objects.Object, error) {
	if !ontoItself {
		return r.bucket.Join(r.ctx, t, digest, from.Range(0, t.Size))
	} else if err := t.If.Check(&from.Attr, from.Digest); err != nil {
		return nil, err
	}
	t.If.Match = from.ETag()
	o, err := r.bucket.Join(r.ctx, t, digest, from.Range(0, t.Size))
	if errors.Is(err, object.Unmet) {
		err = dfs.ESTALE
	}
	return o, err
}

func (*calls) UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput) (out s3response.CopyPartResult, _ error) {
	r := requestOf(ctx)
	u, err := r.unclaimed(*in.UploadId)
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
		if err == nil {
			err = u.noteRights(r.ctx, from.Rights)
		}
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
		out.CopySourceVersionId = from.Version.String()
		return u.checkAlive(r.ctx)
	})
	return out, err
}
