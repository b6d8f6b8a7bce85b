package object

import (
	"slices"
	"strings"

	"dfs"
)

// StaleTags ends the stored tags of an object whose data a mount has changed since they were set. The tags are the query of
// a URL, whose parsers pass over it.
const StaleTags = "&"

// TagsFor is the attribute, without XattrPrefix, that says for which data S3 has tagged a file without a digest.
// The masters notice only the first edit of an object, and none of a file from a mount.
const TagsFor = "tags-for"

// TagsStamp returns the value of TagsFor. The size and mtime hold for a copy too, and the ETag after touch(1).
func TagsStamp(a *dfs.Attr) string { return stampOf(a) + ETagOf(a, Digest{}) }

// MarkStaleTags adds StaleTags to those of a file from a mount, if they were set for other data. editedCopy says that the
// file has brought along a digest that does not fit.
func MarkStaleTags(list []Xattr, a *dfs.Attr, editedCopy bool) {
	index := func(name string) int { return slices.IndexFunc(list, func(x Xattr) bool { return x.Name == name }) }
	stale := editedCopy
	if i := index(TagsFor); i >= 0 {
		stale = !strings.HasPrefix(list[i].Value, stampOf(a)) && !strings.HasSuffix(list[i].Value, ETagOf(a, Digest{}))
	}
	if i := index("tags"); stale && i >= 0 && !strings.HasSuffix(list[i].Value, StaleTags) {
		list[i].Value += StaleTags
	}
}
