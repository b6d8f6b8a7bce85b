package purge

import (
	"cmp"
	"path"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/versions"
	"dfs/object"
)

// HasVersions reports whether a bucket keeps old versions at a target, or with below under it. Only S3 removes those.
func HasVersions(v meta.View, target meta.Target, buckets []dfs.Ino, below bool) (bool, error) {
	deepest, n, err := v.Deepest(target)
	if err == nil && n > 0 && (n == len(target.Names()) || !deepest.IsDir()) {
		deepest, n, err = v.Deepest(target.Prefix(n - 1))
	}
	dir, dirErr := v.ExistingInode(deepest.Ino)
	if err = cmp.Or(err, dirErr); err != nil {
		return false, meta.FailureOf(err)
	}
	rest, whole := object.KeyOf(path.Join(target.Names()[n:]...))
	k, err := versions.At(v.Rows, dir, rest)
	has := func(bucket dfs.Ino, prefix string) bool {
		list, failure := versions.Scan(v.Rows, bucket, prefix, "", 1)
		err = cmp.Or(err, failure)
		return len(list) > 0
	}
	if k != nil && (has(k.Bucket, k.Text+"\x00") || below && has(k.Bucket, k.Text+"/") || (!whole || below && rest == "") && has(k.Bucket, k.Text)) {
		return true, err
	}
	found := below && slices.ContainsFunc(buckets, func(top dfs.Ino) bool {
		if !has(top, "") {
			return false
		}
		own, failure := v.Path(top)
		_, inside := object.Below(target.Path(), own)
		err = cmp.Or(err, failure)
		return inside
	})
	return found, err
}
