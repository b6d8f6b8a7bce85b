package gateway

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"golang.org/x/net/http/httpguts"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/rpc"
)

// Names of extended attributes, behind object.XattrPrefix. They are part of the disk format.
const (
	metaXattr  = "meta"  // as the query of a URL
	tagsXattr  = "tags"  // likewise
	partsXattr = "parts" // the sizes of the parts, as varints: a size, and how many parts in a row have it
	sumsXattr  = "sums"  // the checksums of the parts, each followed by a space
	aclXattr   = "acl"   // JSON, see acl
	begunXattr = "begun" // the uploadHeaders of a multipart upload, as the query of a URL
)

const metaPrefix = "x-amz-meta-"

// headerXattrs has the names for the fields of headers.
var headerXattrs = [...]string{"content-type", "content-encoding", "content-disposition", "content-language", "cache-control", "expires", "redirect"}

// headers is what S3 keeps of the headers of an object, in the order of headerXattrs.
type headers [len(headerXattrs)]*string

// plainType is the type of an object that has come without one.
const plainType = "binary/octet-stream"

// tagsMax is the number of tags of an object.
const tagsMax = 10

// xattrs returns the extended attributes of a new object.
func (r *request) xattrs(h headers, meta map[string]string) (list []object.Xattr, err error) {
	if len(r.tags) > tagsMax {
		return nil, apiError(s3err.ErrObjectTaggingLimited)
	}
	for name := range r.http.QueryArgs().All() { // the library reads only the headers that the client has sent
		if own, is := strings.CutPrefix(strings.ToLower(string(name)), metaPrefix); is && meta != nil && r.header(string(name)) != "" {
			meta[own] = r.header(string(name))
		}
	}
	acl, err := r.objectACL(r.newOwner(), "")
	list = withXattr(list, aclXattr, acl)
	for i, value := range h {
		text := aws.ToString(value)
		if i == 1 && strings.Contains(text, "aws-chunked") { // that was the encoding of the request
			codings := slices.DeleteFunc(strings.Split(text, ","), func(c string) bool { return strings.TrimSpace(c) == "aws-chunked" })
			text = strings.TrimSpace(strings.Join(codings, ","))
		}
		if i > 0 || text != plainType {
			list = withXattr(list, headerXattrs[i], text)
		}
	}
	return withXattr(withXattr(list, metaXattr, encodePairs(meta)), tagsXattr, encodePairs(r.tags)), err
}

// withXattr sets an extended attribute in a list. An empty value removes it.
func withXattr(list []object.Xattr, name, value string) []object.Xattr {
	if list = slices.DeleteFunc(list, func(x object.Xattr) bool { return x.Name == name }); value == "" {
		return list
	}
	return append(list, object.Xattr{Name: name, Value: value})
}

// headersOf returns the headers of an object. A mount can set any bytes, so this leaves out what HTTP cannot carry.
func headersOf(o *objects.Object, key string) (h headers, meta map[string]string) {
	for i, name := range headerXattrs {
		if value := o.Xattr(name); value != "" && httpguts.ValidHeaderFieldValue(value) {
			h[i] = new(value)
		}
	}
	switch {
	case h[0] != nil:
	case o.Attr.IsDir():
		h[0] = new(backend.DirContentType)
	case o.Digest.ETag == "":
		h[0] = new(cmp.Or(mime.TypeByExtension(path.Ext(key)), plainType))
	default:
		h[0] = new(plainType)
	}
	if o.Digest.ETag == "" { // a mount has changed the bytes, and programs keep their sums and times in the metadata
		h[1] = nil // the new bytes may have another encoding
		return h, nil
	}
	meta = decodePairs(o.Xattr(metaXattr))
	maps.DeleteFunc(meta, func(name, value string) bool {
		return !httpguts.ValidHeaderFieldName("x"+name) || !httpguts.ValidHeaderFieldValue(value)
	})
	return h, meta
}

func encodePairs(pairs map[string]string) string {
	values := url.Values{}
	for name, value := range pairs {
		values.Set(name, value)
	}
	return values.Encode()
}

func decodePairs(text string) map[string]string {
	if text == "" {
		return nil
	}
	values, _ := url.ParseQuery(text) // it returns the pairs that it can read
	pairs := make(map[string]string, len(values))
	for name := range values {
		pairs[name] = values.Get(name)
	}
	return pairs
}

func quoted(etag string) *string { return new(`"` + etag + `"`) }

func (*calls) GetObjectTagging(ctx context.Context, _, _, _ string) (map[string]string, error) {
	r := requestOf(ctx)
	o, err := r.findTagged()
	if err != nil {
		return nil, err
	}
	tags, d := decodePairs(o.Xattr(tagsXattr)), newDocument("Tagging", 1024)
	d.open("TagSet")
	for _, key := range slices.Sorted(maps.Keys(tags)) { // the library has no order
		if !utf8.ValidString(key) || !utf8.ValidString(tags[key]) { // a mount has set it
			continue
		}
		d.open("Tag")
		d.text("Key", key)
		d.text("Value", tags[key])
		d.close("Tag")
	}
	d.close("TagSet")
	r.document = d.end()
	return nil, nil
}

func (*calls) PutObjectTagging(ctx context.Context, _, _, _ string, tags map[string]string) error {
	r := requestOf(ctx)
	r.tags = tags
	o, err := r.findTagged()
	if err != nil {
		return err
	}
	if hasLinks(o) && !maps.Equal(tags, decodePairs(o.Xattr(tagsXattr))) {
		return errLinked
	}
	err = r.setXattr(o, tagsXattr, encodePairs(tags))
	switch {
	case err != nil:
	case len(tags) > 0 && o.Digest.ETag == "" && o.Attr.IsFile():
		err = r.setXattr(o, object.TagsFor, object.TagsStamp(&o.Attr))
	case o.Xattr(object.TagsFor) != "":
		err = r.setXattr(o, object.TagsFor, "")
	}
	return err
}

// errLinked refuses a change that would reach other keys, and with it their lifecycle rules and policies.
var errLinked = refusal(http.StatusConflict, "InvalidObjectState", "This file shares its tags and ACL with its hard links. First copy the object onto itself, which gives it a file of its own.")

func hasLinks(o *objects.Object) bool { return o.Attr.IsFile() && o.Attr.Nlink > 1 }

// setXattr changes an extended attribute of an object. An empty value removes it.
func (r *request) setXattr(o *objects.Object, name, value string) (err error) {
	if cred := rpc.CredFromProto(r.bucket.actor.Cred); value != "" {
		err = r.cfg.Client.SetXattr(r.ctx, cred, o.Attr.Ino, object.XattrPrefix+name, []byte(value), 0)
	} else {
		err = r.cfg.Client.RemoveXattr(r.ctx, cred, o.Attr.Ino, object.XattrPrefix+name)
	}
	if errors.Is(err, dfs.ENODATA) || errors.Is(err, dfs.ESTALE) { // the attribute went with the object
		return nil
	}
	return err
}

func (c *calls) DeleteObjectTagging(ctx context.Context, name, key, version string) error {
	return c.PutObjectTagging(ctx, name, key, version, nil)
}
