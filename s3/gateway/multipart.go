package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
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
	"dfs/object"
)

// The folder of uploads has two kinds of keys. They are part of the disk format.
const (
	// keys/KEY\x01ID is an empty file with the policy and the xattrs of the object. Its checksum is an algorithm and a type.
	recordPrefix = "keys/"
	recordMark   = "\x01"
	partPrefix   = "parts/" // parts/ID/NUMBER
	idLength     = 32
)

const partsMax = 10_000

// multipart is an unfinished upload.
type multipart struct {
	*bucket
	key, id   string
	record    *objects.Object
	algorithm types.ChecksumAlgorithm // empty: the client has chosen none
	kind      types.ChecksumType
}

func recordKey(key, id string) string { return recordPrefix + key + recordMark + id }
func partsOf(id string) string        { return partPrefix + id + "/" }

func isUploadID(id string) bool {
	return len(id) == idLength && strings.Trim(id, "0123456789abcdef") == ""
}

// cutRecordKey is the opposite of recordKey.
func cutRecordKey(record string) (key, id string, ok bool) {
	i := strings.LastIndex(record, recordMark)
	if i < len(recordPrefix) {
		return "", "", false
	}
	return record[len(recordPrefix):i], record[i+1:], isUploadID(record[i+1:])
}

// multipart finds an upload of the caller's user.
func (r *request) multipart(name, key, id string, enter func(string) (*bucket, error)) (u *multipart, err error) {
	u = &multipart{key: key, id: id}
	if u.bucket, err = enter(name); err != nil {
		return nil, err
	}
	if err = dfs.ENOENT; isUploadID(id) {
		u.record, err = u.Uploads().Find(r.ctx, recordKey(key, id), false)
	}
	switch {
	case errors.Is(err, dfs.ENOENT):
		return nil, s3err.GetNoSuchUploadErr(id)
	case err != nil:
		return nil, r.failure(err)
	case u.record.Attr.UID != u.uid() && u.uid() != 0 && (!u.owns() || !r.http.IsDelete()):
		return nil, denied("Another user has begun this upload.")
	}
	chosen := parseChecksum(u.record.Digest.Checksum)
	u.algorithm, u.kind = chosen.algorithm, types.ChecksumType(chosen.value)
	return u, nil
}

func (u *multipart) partKey(number int32) string { return fmt.Sprintf("%s%05d", partsOf(u.id), number) }

func (u *multipart) part(number int32, size int64) *objects.Target {
	return &objects.Target{Key: u.partKey(number), Size: size, Layout: u.record.Attr.Layout}
}

// checkAlive removes the parts of an upload that has ended while one was on its way.
func (u *multipart) checkAlive(ctx context.Context) error {
	_, err := u.Uploads().Find(ctx, recordKey(u.key, u.id), false)
	if errors.Is(err, dfs.ENOENT) {
		return cmp.Or(removeAll(ctx, u.Uploads(), partsOf(u.id)), error(s3err.GetNoSuchUploadErr(u.id)))
	}
	return err
}

// removeUpload removes the record first, so that no upload is seen with only some of its parts.
func removeUpload(ctx context.Context, uploads objects.Bucket, key, id string) error {
	if err := uploads.Remove(ctx, objects.Removal{Key: recordKey(key, id)})[0]; err != nil && !errors.Is(err, dfs.ENOENT) {
		return err
	}
	return removeAll(ctx, uploads, partsOf(id))
}

func (*calls) CreateMultipartUpload(ctx context.Context, in s3response.CreateMultipartUploadInput) (out s3response.InitiateMultipartUploadResult, _ error) {
	r := requestOf(ctx)
	b, err := r.enterToWrite(*in.Bucket)
	if err != nil {
		return out, err
	}
	id := binary.BigEndian.AppendUint64(make([]byte, 0, idLength/2), uint64(time.Now().UnixNano()))[:idLength/2] // the uploads of a key sort by their start
	_, _ = rand.Read(id[8:])                                                                                     // it never fails
	out.Bucket, out.Key, out.UploadId = *in.Bucket, *in.Key, hex.EncodeToString(id)
	place, err := b.Place(r.ctx, *in.Key, object.Condition{})
	if err != nil {
		return out, r.failure(err)
	}
	t := objects.Target{Key: recordKey(out.Key, out.UploadId), Layout: place.Layout}
	h := headers{in.ContentType, in.ContentEncoding, in.ContentDisposition, in.ContentLanguage, in.CacheControl, in.Expires, in.WebsiteRedirectLocation}
	if t.Xattrs, err = h.xattrs(in.Metadata, *in.Tagging); err == nil {
		_, err = b.Uploads().Join(r.ctx, t, object.Digest{ETag: object.EmptyETag, Checksum: checksum{in.ChecksumAlgorithm, string(in.ChecksumType)}.String()})
	}
	return out, r.failure(err)
}

func (*calls) UploadPart(ctx context.Context, in *s3.UploadPartInput) (*s3.UploadPartOutput, error) {
	r := requestOf(ctx)
	u, err := r.multipart(*in.Bucket, *in.Key, *in.UploadId, r.enterToWrite)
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
	u, err := r.multipart(*in.Bucket, *in.Key, *in.UploadId, r.enterToWrite)
	if err != nil {
		return err
	}
	if began := in.IfMatchInitiatedTime; began != nil && began.Unix() != u.record.Attr.Mtime.Sec {
		return apiError(s3err.ErrPreconditionFailed)
	}
	return r.failure(removeUpload(r.ctx, u.Uploads(), u.key, u.id))
}

func (*calls) ListParts(ctx context.Context, in *s3.ListPartsInput) (out s3response.ListPartsResult, _ error) {
	r := requestOf(ctx)
	u, err := r.multipart(*in.Bucket, *in.Key, *in.UploadId, r.enter)
	if err != nil {
		return out, err
	}
	after, _ := strconv.Atoi(*in.PartNumberMarker) // the library has checked it
	page, err := u.Uploads().List(r.ctx, objects.Query{Prefix: partsOf(u.id), After: u.partKey(int32(min(after, partsMax))), Limit: int(*in.MaxParts)})
	if err != nil {
		return out, r.failure(err)
	}
	owner := s3response.Owner{ID: u.ownerID(), DisplayName: u.ownerID()}
	out = s3response.ListPartsResult{
		Bucket: u.name, Key: u.key, UploadID: u.id, ChecksumAlgorithm: u.algorithm, ChecksumType: u.kind, Initiator: s3response.Initiator(owner), Owner: owner,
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
