package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

// listedUpload is an upload, or a common prefix without a record.
type listedUpload struct {
	key, id string
	record  *metapb.ListedKey
}

var errEnough = errors.New("the page is full")

// uploaders returns the folders of the users whose uploads the caller may list and abort. The owner pays for all.
func (b *bucket) uploaders(ctx context.Context) (users []string, err error) {
	if !b.member || !b.owns() {
		return []string{object.UploadsOf(b.uid())}, nil
	}
	err = b.Uploads().Pages(ctx, objects.Query{Delimiter: "/"}, func(keys []*metapb.ListedKey) error {
		for _, k := range keys {
			users = append(users, k.Key)
		}
		return nil
	})
	return users, err
}

// uploads is uploadsOf for all those users.
func (b *bucket) uploads(ctx context.Context, q objects.Query, afterID string) (list []listedUpload, _ error) {
	users, err := b.uploaders(ctx)
	for _, user := range users {
		more, err := b.uploadsOf(ctx, user, q, afterID)
		if err != nil {
			return nil, err
		}
		list = append(list, more...)
		slices.SortFunc(list, func(x, y listedUpload) int { return cmp.Or(strings.Compare(x.key, y.key), strings.Compare(x.id, y.id)) })
		list = slices.Compact(list)
		list = list[:min(len(list), q.Limit+1)]
	}
	return list, err
}

// abortOthers aborts an upload of another user, if the caller may.
func (r *request) abortOthers(id string) bool {
	b := r.bucket
	users, _ := b.uploaders(r.ctx) // the caller has an answer already
	return object.IsUploadID(id) && slices.ContainsFunc(users, func(user string) bool {
		return user != object.UploadsOf(b.uid()) && removeUpload(r.ctx, b.Uploads(), object.Upload{User: user, Key: r.key, ID: id}, object.EmptyETag) == nil
	})
}

// uploadsOf lists the uploads of a user: one more than the limit, if there are so many. The leader cannot apply the delimiter: an id may have it.
func (b *bucket) uploadsOf(ctx context.Context, user string, q objects.Query, afterID string) (list []listedUpload, err error) {
	records, last := objects.Query{Prefix: user + object.RecordPrefix + q.Prefix}, q.After
	if q.After != "" {
		records.After = object.Upload{User: user, Key: q.After, ID: cmp.Or(afterID, "g")}.Record()
	}
	err = b.Uploads().Pages(ctx, records, func(keys []*metapb.ListedKey) error {
		for _, k := range keys {
			u, ok := object.UploadOf(k.Key)
			rest, below := strings.CutPrefix(u.Key, q.Prefix)
			if !ok || !below || object.UploadsOf(k.Uid) != user && b.uid() != 0 {
				continue
			}
			if before, _, found := strings.Cut(rest, q.Delimiter); !found || q.Delimiter == "" {
				list = append(list, listedUpload{u.Key, u.ID, k})
			} else if common := q.Prefix + before + q.Delimiter; common > last {
				list, last = append(list, listedUpload{key: common}), common
			}
			if len(list) > q.Limit {
				return errEnough
			}
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return list, err
}

func (*calls) ListMultipartUploads(ctx context.Context, in *s3.ListMultipartUploadsInput) (none s3response.ListMultipartUploadsResult, _ error) {
	r, q := requestOf(ctx), objects.Query{Prefix: *in.Prefix, Delimiter: *in.Delimiter, After: *in.KeyMarker, Limit: int(*in.MaxUploads)}
	b := r.bucket
	if id := *in.UploadIdMarker; id != "" && q.After != "" && !object.IsUploadID(id) {
		return none, s3err.GetInvalidArgumentErr(s3err.InvalidArgUploadIdMarker, id)
	}
	list, err := b.uploads(r.ctx, q, *in.UploadIdMarker)
	if err != nil {
		return none, r.failure(err)
	}
	d, err := r.beginListing("ListMultipartUploadsResult", q, len(list))
	if err != nil {
		return none, err
	}
	more := len(list) > q.Limit && q.Limit > 0
	d.text("Bucket", b.name)
	d.key("KeyMarker", q.After)
	d.text("UploadIdMarker", *in.UploadIdMarker)
	d.number("MaxUploads", int64(q.Limit))
	d.text("IsTruncated", strconv.FormatBool(more))
	if list = list[:min(len(list), q.Limit)]; more {
		d.key("NextKeyMarker", list[q.Limit-1].key)
		d.text("NextUploadIdMarker", list[q.Limit-1].id)
	}
	for _, u := range list {
		u.write(d)
	}
	r.document = d.end()
	return none, nil
}

func (u listedUpload) write(d *document) {
	if u.record == nil {
		d.commonPrefix(u.key)
		return
	}
	t := decodeTerms(u.record.Checksum)
	d.open("Upload")
	d.key("Key", u.key)
	d.text("UploadId", u.id)
	d.user("Initiator", t.owner)
	d.user("Owner", t.owner)
	d.text("StorageClass", "STANDARD")
	d.time("Initiated", startOf(u.id))
	if t.algorithm != "" {
		d.text("ChecksumAlgorithm", string(t.algorithm))
		d.text("ChecksumType", string(t.kind))
	}
	d.close("Upload")
}
