package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/s3response"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/proto/mirrorpb"
)

// nullVersion is the version of each object in a bucket without versioning.
const nullVersion = "null"

// fromMarker stands for object.FromBit in a version-id-marker.
const fromMarker = "next"

// listing is a page on its way into a document.
type listing struct {
	*document
	bucket  *bucket
	page    *metapb.ListKeysReply
	classes classNames
}

// beginListing begins the document of a listing.
func (r *request) beginListing(root string, q objects.Query, entries int) (*document, error) {
	encoding := r.parameter("encoding-type")
	if encoding != "" && encoding != "url" {
		return nil, invalid("The encoding-type can only be url.")
	}
	d := newDocument(root, 1024+384*entries)
	if d.encoded = encoding != ""; d.encoded {
		d.text("EncodingType", encoding)
	}
	d.key("Prefix", q.Prefix)
	d.keyIfAny("Delimiter", q.Delimiter)
	return d, nil
}

func (r *request) list(root string, q objects.Query) (l listing, err error) {
	l.bucket, l.classes = r.bucket, r.classNames()
	q.Stored = len(l.classes) > 0
	if l.page, err = l.bucket.List(r.ctx, q); errors.Is(err, object.Unmet) {
		return l, invalid("The version of the version-id-marker has been deleted. Begin the listing again.")
	} else if err != nil {
		return l, r.failure(err)
	}
	if m := r.cfg.Client.ClusterMap(); m != nil && r.bucket.snapshot == "" && r.header(object.ClusterHeader) == strconv.FormatUint(uint64(m.Cluster), 10) {
		r.setHeader(object.FolderHeader, strconv.FormatUint(l.page.Bucket, 10))
	}
	if err := r.tellUnfinished(dfs.Ino(l.page.Bucket), q.Prefix); err != nil {
		return l, r.failure(err)
	}
	if l.document, err = r.beginListing(root, q, len(l.page.Keys)); err != nil {
		return l, err
	}
	l.text("Name", r.bucketName)
	l.number("MaxKeys", int64(q.Limit))
	l.text("IsTruncated", strconv.FormatBool(l.page.Next != ""))
	return l, nil
}

// tellUnfinished answers object.UnfinishedHeader, so that an import deletes nothing that its source has yet to get.
func (r *request) tellUnfinished(folder dfs.Ino, prefix string) error {
	if r.header(object.UnfinishedHeader) == "" || r.caller == nil || r.bucket.snapshot != "" {
		return nil
	}
	question := &mirrorpb.DeltaRequest{Unfinished: true, Prefix: []byte("/" + prefix)}
	about, _ := proto.Marshal(question) // neither has a string that could be invalid
	encoded, _ := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Delta{Delta: about}})
	_, err := r.cfg.Client.Ask(r.ctx, dfs.Cred{}, folder, encoded)
	if errors.Is(err, dfs.EBUSY) {
		r.setHeader(object.UnfinishedHeader, "true")
	} else if !errors.Is(err, dfs.EOPNOTSUPP) { // older masters know of no such restores
		return err
	}
	return nil
}

func (l listing) version(k *metapb.ListedKey) {
	l.text("VersionId", cmp.Or(object.VersionID(k.Version).String(), nullVersion))
	l.text("IsLatest", strconv.FormatBool(!k.Old))
}

// finish writes the keys, each in an element of that name.
func (l listing) finish(element string, withOwner bool) []byte {
	owner := l.bucket.ownerID()
	for _, k := range l.page.Keys {
		if k.Ino == 0 && k.Version != 0 {
			l.open("DeleteMarker")
			l.key("Key", k.Key)
			l.version(k)
			l.time("LastModified", k.Mtime)
			l.user("Owner", owner)
			l.close("DeleteMarker")
		}
		if k.Ino == 0 {
			continue
		}
		l.open(element)
		if l.key("Key", k.Key); element == "Version" {
			l.version(k)
		}
		l.time("LastModified", k.Mtime)
		l.b = append(append(append(l.b, "<ETag>&quot;"...), k.Etag...), "&quot;</ETag>"...)
		if sum := parseChecksum(k.Checksum); sum.algorithm != "" {
			l.text("ChecksumAlgorithm", string(sum.algorithm))
			l.text("ChecksumType", string(sum.kind()))
		}
		if l.number("Size", int64(k.Size)); withOwner {
			l.user("Owner", owner)
		}
		l.text("StorageClass", l.classes.of(dfs.Layout(k.Stored)))
		l.close(element)
	}
	for _, k := range l.page.Keys {
		if k.Ino == 0 && k.Version == 0 {
			l.commonPrefix(k.Key)
		}
	}
	return l.end()
}

func (*calls) ListObjects(ctx context.Context, in *s3.ListObjectsInput) (none s3response.ListObjectsResult, _ error) {
	r := requestOf(ctx)
	l, err := r.list("ListBucketResult", objects.Query{Prefix: *in.Prefix, Delimiter: *in.Delimiter, After: *in.Marker, Limit: int(*in.MaxKeys)})
	if err == nil {
		l.key("Marker", *in.Marker)
		l.keyIfAny("NextMarker", l.page.Next)
		r.document = l.finish("Contents", true)
	}
	return none, err
}

func (*calls) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input) (none s3response.ListObjectsV2Result, _ error) {
	r := requestOf(ctx)
	after, err := url.PathUnescape(*in.ContinuationToken)
	if err != nil {
		return none, invalid("The continuation token is not one of this server.")
	}
	l, err := r.list("ListBucketResult", objects.Query{Prefix: *in.Prefix, Delimiter: *in.Delimiter, After: max(after, *in.StartAfter), Limit: int(*in.MaxKeys)})
	if err != nil {
		return none, err
	}
	if l.keyIfAny("StartAfter", *in.StartAfter); r.asks("continuation-token") {
		l.text("ContinuationToken", *in.ContinuationToken)
	}
	if l.page.Next != "" {
		l.text("NextContinuationToken", keptInKeys.Replace(url.QueryEscape(l.page.Next)))
	}
	l.number("KeyCount", int64(len(l.page.Keys)))
	r.document = l.finish("Contents", *in.FetchOwner)
	return none, nil
}

func (*calls) ListObjectVersions(ctx context.Context, in *s3.ListObjectVersionsInput) (none s3response.ListVersionsResult, _ error) {
	r := requestOf(ctx)
	id, from := strings.CutPrefix(*in.VersionIdMarker, fromMarker)
	after, err := parseVersion(id)
	if from {
		after |= object.FromBit
	}
	if err != nil || after != 0 && *in.KeyMarker == "" {
		return none, cmp.Or(err, invalid("A version-id-marker needs a key-marker."))
	}
	l, err := r.list("ListVersionsResult", objects.Query{Prefix: *in.Prefix, Delimiter: *in.Delimiter, After: *in.KeyMarker, Versions: true, AfterVersion: after, Limit: int(*in.MaxKeys)})
	if err != nil {
		return none, err
	}
	l.key("KeyMarker", *in.KeyMarker)
	if l.text("VersionIdMarker", *in.VersionIdMarker); l.page.Next != "" {
		l.key("NextKeyMarker", l.page.Next)
		marker := nullVersion
		if next := object.VersionID(l.page.NextVersion); next != 0 {
			marker = fromMarker + (next &^ object.FromBit).String()
		}
		l.text("NextVersionIdMarker", marker)
	}
	r.document = l.finish("Version", true)
	return none, nil
}
