package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
)

// staleTries is how often a request begins again whose object is replaced meanwhile.
const staleTries = 16

// whileStale calls fn again while it fails with ESTALE.
func (r *request) whileStale(fn func() error) error {
	for try := 1; ; try++ {
		if err := fn(); !errors.Is(err, dfs.ESTALE) || try == staleTries {
			return r.failure(err)
		}
	}
}

// meets checks the conditions of a read in the order of RFC 9110, 13.2.2. prefix stands before the names of their headers.
func (r *request) meets(o *objects.Object, prefix string) error {
	matches := func(list string) bool {
		return slices.ContainsFunc(strings.Split(list, ","), func(etag string) bool {
			etag = unquoted(strings.TrimPrefix(strings.TrimSpace(etag), "W/"))
			return etag == object.Any || etag == o.ETag()
		})
	}
	match, noneMatch, changed := r.header(prefix+"If-Match"), r.header(prefix+"If-None-Match"), timeOf(o.Attr.Mtime.Sec)
	unchangedSince, changedSince := utils.ParsePreconditionDateHeader(r.header(prefix+"If-Unmodified-Since")), utils.ParsePreconditionDateHeader(r.header(prefix+"If-Modified-Since"))
	switch {
	case match != "" && !matches(match), match == "" && unchangedSince != nil && changed.After(*unchangedSince):
	case noneMatch != "" && matches(noneMatch), noneMatch == "" && changedSince != nil && !changed.After(*changedSince) && (prefix != "" || !mayBeRestored(o, *changedSince)):
		if prefix == "" {
			r.http.Response.Header.Set("ETag", *quoted(o.ETag()))
			r.http.Response.Header.Set("Last-Modified", changed.Format(http.TimeFormat))
			h, _ := headersOf(o, r.key)
			r.setHeader("Cache-Control", cmp.Or(r.parameter("response-cache-control"), aws.ToString(h[4])))
			r.setHeader("Expires", aws.ToString(h[5]))
			return apiError(s3err.ErrNotModified)
		}
	default:
		return nil
	}
	return apiError(s3err.ErrPreconditionFailed)
}

// mayBeRestored reports whether a cache may have other bytes, although its date is not before the mtime: a restore puts that back.
func mayBeRestored(o *objects.Object, cached time.Time) bool {
	return !timeOf(o.Attr.Mtime.Sec).Equal(cached) && o.Attr.Ctime.Sec >= cached.Unix()
}

// setHeader adds a header to the answer, unless it is empty.
func (r *request) setHeader(name, value string) {
	if value != "" {
		r.http.Response.Header.Set(name, value)
	}
}

// describe answers a GET without its body, and returns where that begins.
func (r *request) describe(o *objects.Object, in *s3.GetObjectInput) (_ *s3.GetObjectOutput, off int64, _ error) {
	if err := r.meets(o, ""); err != nil {
		return nil, 0, err
	}
	h, meta := headersOf(o, *in.Key)
	r.tellVersion(o.Version)
	r.tellLock(o)
	tags := decodePairs(o.Xattr(tagsXattr))
	r.tellExpiry(o, tags)
	out := &s3.GetObjectOutput{
		ETag: quoted(o.ETag()), LastModified: new(timeOf(o.Attr.Mtime.Sec)), AcceptRanges: new("bytes"), Metadata: meta, StorageClass: types.StorageClass(r.classNames().of(o.Stored)),
		ContentType: h[0], ContentEncoding: h[1], ContentDisposition: h[2], ContentLanguage: h[3], CacheControl: h[4], ExpiresString: h[5], WebsiteRedirectLocation: h[6],
	}
	wanted := *in.Range
	if known := r.header("If-Range"); known != "" && known != *out.ETag && known != out.LastModified.Format(http.TimeFormat) {
		wanted = "" // the client has a part of another version
	}
	off, n, partial, err := backend.ParseObjectRange(o.Size(), wanted)
	if err != nil {
		return nil, 0, err
	}
	whole := parseChecksum(o.Digest.Checksum)
	var sum checksum // of the bytes in the answer
	if in.PartNumber != nil {
		parts := partsOf(o)
		if out.PartsCount = new(int32(len(parts))); parts == nil {
			parts, out.PartsCount = []part{{size: o.Size()}}, nil
		}
		if int(*in.PartNumber) > len(parts) {
			return nil, 0, s3err.GetInvalidPartNumberRangeErr(int32(len(parts)), *in.PartNumber)
		}
		p := parts[*in.PartNumber-1]
		off, n, partial, sum = p.off, p.size, p.size > 0, p.sum
	}
	if n == o.Size() {
		sum = cmp.Or(sum, whole)
	}
	if out.ContentLength = &n; partial {
		out.ContentRange = new(fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, o.Size()))
	}
	if len(tags) > 0 {
		out.TagCount = new(int32(len(tags)))
	}
	if in.ChecksumMode != "" && sum.algorithm != "" {
		out.ChecksumType = whole.kind()
		sum.into(out)
	}
	return out, off, nil
}

func (*calls) GetObject(ctx context.Context, in *s3.GetObjectInput) (out *s3.GetObjectOutput, _ error) {
	r := requestOf(ctx)
	err := r.whileStale(func() error {
		o, err := r.find(r.bucket, r.wish(), true)
		if err != nil {
			return err
		}
		head, off, err := r.describe(o, in)
		if err != nil {
			return err
		}
		body, err := r.store.Open(r.ctx, o, off, *head.ContentLength)
		if err == nil {
			out, head.Body = head, r.answerWith(limitedObject{r, body}, func() { r.op.Read = int(body.Taken()); _ = body.Close() })
		}
		return err
	})
	return out, err
}

func (*calls) HeadObject(ctx context.Context, in *s3.HeadObjectInput) (*s3.HeadObjectOutput, error) {
	r := requestOf(ctx)
	o, err := r.find(r.bucket, r.wish(), false)
	if err != nil {
		return nil, err
	}
	g, _, err := r.describe(o, &s3.GetObjectInput{Key: in.Key, Range: in.Range, PartNumber: in.PartNumber, ChecksumMode: in.ChecksumMode})
	if err != nil {
		return nil, err
	}
	out := &s3.HeadObjectOutput{
		ETag: g.ETag, LastModified: g.LastModified, AcceptRanges: g.AcceptRanges, Metadata: g.Metadata, StorageClass: g.StorageClass, ContentType: g.ContentType,
		ContentEncoding: g.ContentEncoding, ContentDisposition: g.ContentDisposition, ContentLanguage: g.ContentLanguage, CacheControl: g.CacheControl,
		ExpiresString: g.ExpiresString, WebsiteRedirectLocation: g.WebsiteRedirectLocation, ContentLength: g.ContentLength, ContentRange: g.ContentRange,
		PartsCount: g.PartsCount, TagCount: g.TagCount, ChecksumType: g.ChecksumType,
	}
	sum, _ := checksumIn(g)
	sum.into(out)
	return out, nil
}
