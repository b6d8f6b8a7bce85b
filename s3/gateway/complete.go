package gateway

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

func (*calls) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput) (out s3response.CompleteMultipartUploadResult, version string, _ error) {
	r := requestOf(ctx)
	var o *objects.Object
	err := r.whileStale(func() error {
		u, err := r.unfinished(*in.UploadId)
		if err != nil {
			return err
		}
		release, err := u.claim(r.ctx, in.MultipartUpload.Parts)
		if err != nil {
			return err
		}
		if o, err = u.complete(r, in); err != nil {
			release()
		}
		return err
	})
	if err != nil { // the client may repeat a request whose answer it has lost
		etag, _ := backend.ComputeMultipartETagFromPartETags(in.MultipartUpload.Parts)
		if o, _ = r.bucket.Find(r.ctx, r.key, false); o == nil || *quoted(o.Digest.ETag) != etag || o.Xattr(object.UploadXattr) != *in.UploadId {
			return out, "", err
		}
	}
	out.Bucket, out.Key, out.ETag = in.Bucket, in.Key, quoted(o.ETag())
	r.setHeader("ETag", *out.ETag)
	if sum := parseChecksum(o.Digest.Checksum); sum.algorithm != "" {
		out.ChecksumType = new(sum.kind())
		sum.into(&out)
	}
	return out, newVersion(o), nil
}

// complete shares the extents of the parts with the object, and the command that names it removes them. So a refusal or a
// crash loses none. At lower format levels they go afterwards.
func (u *multipart) complete(r *request, in *s3.CompleteMultipartUploadInput) (*objects.Object, error) {
	if in.ChecksumType != "" && in.ChecksumType != u.kind {
		return nil, s3err.GetChecksumTypeMismatchOnMpErr(cmp.Or(u.kind, "null"))
	}
	parts, err := u.chosen(r.ctx, in.MultipartUpload.Parts)
	if err != nil {
		return nil, err
	}
	t, sources := objects.Target{Key: u.Key, If: r.condition(), Joins: true, Part: dfs.Ino(parts[0].Ino), Origin: object.ByParts}, make([]objects.Source, len(parts))
	for i, p := range parts {
		sources[i], t.Size = objects.Source{Ino: dfs.Ino(p.Ino), Written: p.Written, Len: int64(p.Size)}, t.Size+int64(p.Size)
	}
	if in.MpuObjectSize != nil && *in.MpuObjectSize != t.Size {
		return nil, s3err.GetIncorrectMpObjectSizeErr(t.Size, *in.MpuObjectSize)
	}
	if t.Rights, err = u.notedRights(r.ctx); err != nil {
		return nil, err
	}
	if t.Lock, err = lockOfUpload(decodePairs(u.record.Xattr(begunXattr))); err != nil {
		return nil, err
	}
	t.Xattrs = withParts(withXattr(slices.Clone(u.record.Xattrs), object.UploadXattr, u.ID), parts, u.algorithm != "")
	etag, err := backend.ComputeMultipartETagFromPartETags(in.MultipartUpload.Parts)
	sum, sumErr := u.checksumOf(parts)
	if err = cmp.Or(err, sumErr); err != nil {
		return nil, err
	}
	if given, n := checksumIn(in); n > 0 && u.algorithm != "" && given != sum && fmt.Sprint(given, "-", len(parts)) != sum.String() {
		return nil, s3err.GetChecksumBadDigestErr(given.algorithm)
	}
	o, err := u.Join(r.ctx, t, object.Digest{ETag: unquoted(etag), Checksum: sum.String()}, sources...)
	if err == nil {
		r.removeCompleted(u.ID)
	}
	return o, err
}

// chosen finds the parts that a client has named.
func (u *multipart) chosen(ctx context.Context, named []types.CompletedPart) (parts []*metapb.ListedKey, err error) {
	last, stored := int32(0), map[string]*metapb.ListedKey{}
	for _, p := range named {
		switch {
		case p.PartNumber == nil || p.ETag == nil:
			return nil, apiError(s3err.ErrMalformedXML)
		case *p.PartNumber < 1:
			return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgCompleteMpPartNumber, fmt.Sprint(*p.PartNumber))
		case *p.PartNumber <= last:
			return nil, apiError(s3err.ErrInvalidPartOrder)
		}
		last, stored[u.partKey(*p.PartNumber)] = *p.PartNumber, nil
	}
	err = u.Uploads().Pages(ctx, objects.Query{Prefix: u.Parts()}, func(keys []*metapb.ListedKey) error {
		for _, k := range keys {
			// On a mount, the user can move a file here without the right to read it.
			if _, wanted := stored[k.Key]; wanted && k.Uid == u.record.Attr.UID {
				stored[k.Key] = k
			} else if strings.HasPrefix(k.Key, u.Parts()+rightsNote) {
				u.notes = append(u.notes, k.Key)
			}
		}
		return nil
	})
	for i := 0; i < len(named) && err == nil; i++ {
		k := stored[u.partKey(*named[i].PartNumber)]
		parts, err = append(parts, k), u.checkPart(&named[i], k, i == len(named)-1)
	}
	return parts, err
}

func (u *multipart) checkPart(named *types.CompletedPart, stored *metapb.ListedKey, last bool) error {
	given, n := checksumIn(named)
	switch {
	case n > 1, n == 1 && !utils.IsValidChecksum(given.value, given.algorithm):
		return s3err.GetInvalidArgumentErr(s3err.InvalidArgChecksumPart, given.value)
	case stored == nil, unquoted(*named.ETag) != stored.Etag, n == 1 && given.String() != stored.Checksum:
		return s3err.GetInvalidPartErr(u.ID, *named.PartNumber, *named.ETag)
	case !last && stored.Size < backend.MinPartSize:
		return s3err.GetEntityTooSmallErr(int64(stored.Size), backend.MinPartSize)
	}
	return nil
}

// checksumOf combines the checksums of parts. There is none if the client has chosen no algorithm, and the parts have no common CRC.
func (u *multipart) checksumOf(parts []*metapb.ListedKey) (sum checksum, err error) {
	sum = parseChecksum(parts[0].Checksum)
	if u.kind == types.ChecksumTypeComposite {
		all, err := utils.NewCompositeChecksumReader(hashType(u.algorithm))
		if err != nil {
			return sum, err
		}
		for _, p := range parts {
			err = cmp.Or(err, all.Process(parseChecksum(p.Checksum).value))
		}
		return checksum{u.algorithm, fmt.Sprint(all.Sum(), "-", len(parts))}, err
	}
	for _, p := range parts[1:] {
		next := parseChecksum(p.Checksum)
		if next.algorithm != sum.algorithm || !utils.IsChecksumComposable(sum.algorithm) || err != nil {
			return checksum{}, err
		}
		sum.value, err = utils.AddCRCChecksum(sum.algorithm, sum.value, next.value, int64(p.Size))
	}
	return sum, err
}
