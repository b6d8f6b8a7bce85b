package gateway

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"strings"

	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs/client/objects"
	"dfs/internal/protocol/allowance"
	"dfs/object"
	"dfs/object/policy"
)

// putMax is the size of the largest object of one request, and of the largest part.
const putMax = 5 << 30

// upload is the body of a request. It fails unless it has all bytes: the library takes a broken connection for the end.
type upload struct {
	r    *request
	from io.Reader
	left int64
}

func (u *upload) Read(p []byte) (int, error) {
	u.r.conn.allowed = framingBytes + 2*int64(len(p))
	n, err := u.from.Read(p[:u.r.piece(allowance.Write, len(p))])
	err = cmp.Or(u.r.pace(allowance.Write, n), err)
	u.left, u.r.op.Written = u.left-int64(n), u.r.op.Written+n
	switch {
	case err == nil, errors.As(err, new(s3err.S3Error)):
	case err != io.EOF, u.left > 0 && u.r.http.IsPut(): // the file of a form ends with a boundary
		err = apiError(s3err.ErrIncompleteBody)
	default:
		err = cmp.Or(u.r.reauthorize(), err)
	}
	return n, err
}

// receive makes an object or a part of the body.
func (r *request) receive(b objects.Bucket, t *objects.Target, body io.Reader, expected checksum) (*objects.Object, error) {
	if t.Size > putMax {
		return nil, s3err.GetEntityTooLargeErr(t.Size, putMax)
	} else if t.Size < 0 {
		return nil, apiError(s3err.ErrMissingContentLength)
	}
	var givenMD5 []byte
	if r.http.IsPut() {
		givenMD5, _ = base64.StdEncoding.DecodeString(r.header("Content-Md5")) // the library checks it
	}
	d, err := newDigester(&upload{r, body, t.Size}, expected, givenMD5)
	if err != nil {
		return nil, err
	}
	o, err := b.Put(r.ctx, t, d, d.digest)
	return o, r.failure(err)
}

// condition returns the condition of a write.
func (r *request) condition() object.Condition {
	c := object.Condition{Match: unquoted(r.header("If-Match")), NoneMatch: unquoted(r.header("If-None-Match"))}
	for _, limits := range [...]policy.Policy{r.limits, r.sessionLimits} {
		if limits != nil && limits.DeniesByName(r.question(r.bucket, &wish{action: policy.Replace, key: r.key})) {
			c.NoneMatch, c.OnlyAdds = object.Any, true
		}
	}
	return c
}

// unquoted returns an ETag of a condition. An empty one in quotes stays a condition.
func unquoted(etag string) string {
	etag = etag[:min(len(etag), object.DigestMax)]
	return cmp.Or(strings.Trim(etag, `"`), etag)
}

func (*calls) PutObject(ctx context.Context, in s3response.PutObjectInput) (out s3response.PutObjectOutput, err error) {
	r := requestOf(ctx)
	t := &objects.Target{Key: *in.Key, If: r.condition(), Size: *in.ContentLength, Lock: r.lock}
	if r.http.IsPost() {
		t.Origin = object.ByForm
	}
	h := headers{in.ContentType, in.ContentEncoding, in.ContentDisposition, in.ContentLanguage, in.CacheControl, in.Expires, in.WebsiteRedirectLocation}
	if t.Xattrs, err = r.xattrs(h, in.Metadata); err != nil {
		return out, err
	}
	expected, _ := checksumIn(&in)
	expected.algorithm = cmp.Or(expected.algorithm, in.ChecksumAlgorithm)
	o, err := r.receive(r.bucket.Bucket, t, in.Body, expected)
	if err != nil {
		return out, err
	}
	r.tellExpiry(o, r.tags)
	sum := parseChecksum(o.Digest.Checksum)
	out.ETag, out.Size, out.ChecksumType = *quoted(o.ETag()), new(o.Size()), sum.kind()
	out.VersionID = newVersion(o)
	sum.into(&out)
	return out, nil
}
