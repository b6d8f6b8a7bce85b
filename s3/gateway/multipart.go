package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/wait"
	"dfs/object"
	"dfs/rpc"
)

const partsMax = 10_000

// multipart is an unfinished upload.
type multipart struct {
	*bucket
	object.Upload
	record *objects.Object
	notes  []string // the keys of noteRights, once chosen has run
	terms
}

// terms is what listings show of an upload. The record has it in the place of a checksum, with spaces between the fields.
type terms struct {
	algorithm types.ChecksumAlgorithm // empty: the client has chosen none
	kind      types.ChecksumType
	owner     string // of the object
}

func (t terms) encode() string { return string(t.algorithm) + " " + string(t.kind) + " " + t.owner }

func decodeTerms(text string) terms {
	fields := strings.Split(text+"  ", " ")
	return terms{types.ChecksumAlgorithm(fields[0]), types.ChecksumType(fields[1]), fields[2]}
}

func (b *bucket) upload(key, id string) object.Upload {
	return object.Upload{User: object.UploadsOf(b.uid()), Key: key, ID: id}
}

// newUploadID begins with the time, so that the uploads of a key sort by their start.
func newUploadID() string {
	id := make([]byte, object.UploadIDLength/2)
	binary.BigEndian.PutUint64(id, uint64(time.Now().UnixNano()))
	_, _ = rand.Read(id[8:]) // it never fails
	return hex.EncodeToString(id)
}

// startOf returns the second in which an upload has begun.
func startOf(id string) int64 {
	nanos, _ := strconv.ParseInt(id[:16], 16, 64) // the caller has checked the form
	return nanos / int64(time.Second)
}

// multipart finds an upload of the caller's user.
func (r *request) multipart(id string) (u *multipart, err error) {
	u = &multipart{bucket: r.bucket, Upload: r.bucket.upload(r.key, id)}
	if err = dfs.ENOENT; object.IsUploadID(id) {
		u.record, err = u.Uploads().Find(r.ctx, u.Record(), false)
	}
	switch {
	case errors.Is(err, dfs.ENOENT):
		return nil, s3err.GetNoSuchUploadErr(id)
	case err != nil:
		return nil, r.failure(err)
	case u.record.Attr.UID != u.uid() && u.uid() != 0: // the bucket's owner can rename the folders of users
		return nil, denied("Another user has begun this upload.")
	}
	u.terms = decodeTerms(u.record.Digest.Checksum)
	return u, nil
}

func (u *multipart) partKey(number int32) string { return fmt.Sprintf("%s%05d", u.Parts(), number) }

func (u *multipart) part(number int32, size int64) *objects.Target {
	return &objects.Target{Key: u.partKey(number), Size: size, Layout: u.record.Attr.Layout}
}

// unfinished is multipart for a request that changes the upload. A gateway may have died after it made the object, or after it
// removed the record. unfinished removes what is left then.
func (r *request) unfinished(id string) (*multipart, error) {
	u, err := r.multipart(id)
	if !object.IsUploadID(id) || err == nil && u.record.ETag() == object.EmptyETag {
		return u, err
	}
	switch o, findErr := r.bucket.Find(r.ctx, r.key, false); {
	case findErr != nil && !rpc.IsVerdict(findErr):
		return nil, r.failure(findErr)
	case findErr != nil || o.Xattr(object.UploadXattr) != id: // the parts may be those of another key
		return u, err
	}
	r.removeCompleted(id)
	return nil, s3err.GetNoSuchUploadErr(id)
}

// removeCompleted removes an upload whose object is there. Another request may have begun to do so.
func (r *request) removeCompleted(id string) {
	uploads, u := r.bucket.Uploads(), r.bucket.upload(r.key, id)
	err := removeUpload(r.ctx, uploads, u, object.Any)
	if errors.Is(err, dfs.ENOENT) {
		err = removeAll(r.ctx, uploads, u.Parts())
	}
	if err != nil {
		r.cfg.Logger.Warn("a completed upload stays for some minutes", "bucket", r.bucket.name, "upload", id, "err", err)
	}
}

// unclaimed finds an upload that no request is completing.
func (r *request) unclaimed(id string) (*multipart, error) {
	u, err := r.unfinished(id)
	if err == nil && isClaimed(u.record) {
		return nil, errCompleting
	}
	return u, err
}

// outcomePause is the longest pause of a part that waits for a completion. All pauses take twice as long.
const outcomePause = 4 * time.Second

// checkAlive decides the answer to a part that is stored. If a completion has begun meanwhile, the part counts only if that
// one fails. It removes the parts of an upload that has ended.
func (u *multipart) checkAlive(ctx context.Context) error {
	for pause := outcomePause >> 10; ; pause *= 2 {
		switch record, err := u.Uploads().Find(ctx, u.Record(), false); {
		case errors.Is(err, dfs.ENOENT):
			return cmp.Or(removeAll(ctx, u.Uploads(), u.Parts()), error(s3err.GetNoSuchUploadErr(u.ID)))
		case err != nil || !isClaimed(record):
			return err
		case pause > outcomePause || !wait.For(ctx, pause):
			return refusal(http.StatusServiceUnavailable, "ServiceUnavailable", "Another request is completing this upload. The part counts if that one fails.")
		}
	}
}

// removeUpload removes the record first, so that no upload is seen with only some of its parts.
func removeUpload(ctx context.Context, uploads objects.Bucket, u object.Upload, etag string) error {
	if err := uploads.Remove(ctx, objects.Removal{Key: u.Record(), If: object.Condition{Match: etag}})[0]; err != nil {
		return err
	}
	return removeAll(ctx, uploads, u.Parts())
}

func (*calls) CreateMultipartUpload(ctx context.Context, in s3response.CreateMultipartUploadInput) (out s3response.InitiateMultipartUploadResult, _ error) {
	r := requestOf(ctx)
	b := r.bucket
	out.Bucket, out.Key, out.UploadId = *in.Bucket, *in.Key, newUploadID()
	place, err := b.Place(r.ctx, *in.Key, object.Condition{})
	if err != nil {
		return out, r.failure(err)
	}
	t := objects.Target{Key: b.upload(out.Key, out.UploadId).Record(), Layout: place.Layout}
	h := headers{in.ContentType, in.ContentEncoding, in.ContentDisposition, in.ContentLanguage, in.CacheControl, in.Expires, in.WebsiteRedirectLocation}
	if t.Xattrs, err = r.xattrs(h, in.Metadata); err == nil {
		t.Xattrs = r.withUploadHeaders(t.Xattrs)
		_, err = b.Uploads().Join(r.ctx, t, object.Digest{ETag: object.EmptyETag, Checksum: terms{in.ChecksumAlgorithm, in.ChecksumType, r.newOwner()}.encode()})
		if errors.Is(err, object.InTheWay) {
			err = refusal(http.StatusConflict, "InvalidBucketState", "A mount has put something in the place of "+object.UploadsName+"/"+object.UploadsOf(b.uid())+" in the bucket: remove it.")
		}
	}
	return out, r.failure(err)
}

func (*calls) UploadPart(ctx context.Context, in *s3.UploadPartInput) (*s3.UploadPartOutput, error) {
	r := requestOf(ctx)
	u, err := r.unclaimed(*in.UploadId)
	if err != nil {
		return nil, err
	}
	expected, _ := checksumIn(in)
	given := cmp.Or(expected.algorithm, in.ChecksumAlgorithm)
	if u.algorithm != "" && given != u.algorithm && (given != "" || u.kind == types.ChecksumTypeComposite) {
		return nil, s3err.GetChecksumTypeMismatchErr(u.algorithm, cmp.Or(given, "null"))
	}
	expected.algorithm = cmp.Or(given, u.algorithm)
	o, err := r.receive(u.Uploads(), u.part(*in.PartNumber, *in.ContentLength), in.Body, expected)
	if err != nil {
		return nil, err
	}
	out := &s3.UploadPartOutput{ETag: quoted(o.ETag())}
	if expected.algorithm != "" {
		parseChecksum(o.Digest.Checksum).into(out)
	}
	return out, r.failure(u.checkAlive(r.ctx))
}

func (*calls) AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput) error {
	r := requestOf(ctx)
	u, err := r.unclaimed(*in.UploadId)
	if err != nil && r.abortOthers(*in.UploadId) {
		return nil
	} else if err != nil {
		_ = removeOrphans(r.ctx, r.bucket.Uploads(), r.bucket.upload(r.key, *in.UploadId)) // else they expire
		return err
	}
	if began := in.IfMatchInitiatedTime; began != nil && began.Unix() != startOf(u.ID) {
		return apiError(s3err.ErrPreconditionFailed)
	}
	switch err = removeUpload(r.ctx, u.Uploads(), u.Upload, u.record.ETag()); {
	case errors.Is(err, object.Unmet):
		return errCompleting
	case errors.Is(err, dfs.ENOENT):
		return s3err.GetNoSuchUploadErr(u.ID)
	}
	return err
}

func (*calls) ListParts(ctx context.Context, in *s3.ListPartsInput) (out s3response.ListPartsResult, _ error) {
	r := requestOf(ctx)
	u, err := r.multipart(*in.UploadId)
	if err != nil {
		return out, err
	}
	after, _ := strconv.Atoi(*in.PartNumberMarker) // the library has checked it
	page, err := u.Uploads().List(r.ctx, objects.Query{Prefix: u.Parts(), After: u.partKey(int32(min(after, partsMax))), Limit: int(*in.MaxParts)})
	if err != nil {
		return out, r.failure(err)
	}
	owner := s3response.Owner{ID: u.owner, DisplayName: u.owner}
	out = s3response.ListPartsResult{
		Bucket: u.name, Key: u.Key, UploadID: u.ID, ChecksumAlgorithm: u.algorithm, ChecksumType: u.kind, Initiator: s3response.Initiator(owner), Owner: owner,
		StorageClass: types.StorageClassStandard, PartNumberMarker: after, MaxParts: int(*in.MaxParts), IsTruncated: page.Next != "",
	}
	for _, k := range page.Keys {
		p := s3response.Part{LastModified: timeOf(k.Mtime), ETag: *quoted(k.Etag), Size: int64(k.Size)}
		if u.algorithm != "" {
			parseChecksum(k.Checksum).into(&p)
		}
		if p.PartNumber, err = strconv.Atoi(path.Base(k.Key)); err == nil {
			out.Parts, out.NextPartNumberMarker = append(out.Parts, p), p.PartNumber
		}
	}
	return out, nil
}
