package purge

import (
	"cmp"
	"math"
	"path"
	"slices"
	"sync"

	"dfs"
	"dfs/meta"
	"dfs/meta/leftout"
	"dfs/meta/row"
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

// keptAsVersions finds Copies.Keys. A rename in a bucket leaves a version under the old key, which is another inode with the same
// bytes. So it goes by where the files begin.
func (s *search) keptAsVersions(buckets []dfs.Ino) (keys leftout.Names, err error) {
	const page = 1024
	start := func(v meta.View, ino dfs.Ino) dfs.Extent {
		list, _, failure := v.Extents(ino, 0, 1)
		if err = cmp.Or(err, meta.FailureOf(failure), s.stop()); len(list) == 0 {
			return dfs.Extent{}
		}
		return dfs.Extent{Chunk: list[0].Chunk, Record: list[0].Record, Start: list[0].Start}
	}
	purged := sync.OnceValue(func() map[dfs.Extent]bool {
		starts := map[dfs.Extent]bool{}
		for ino := range s.files {
			spans, failure := s.versions(ino, math.MaxUint64)
			err = cmp.Or(err, failure)
			for _, having := range spans {
				starts[start(s.v.At(having[0]), ino)] = true
			}
			starts[start(s.v, ino)] = true
		}
		delete(starts, dfs.Extent{})
		return starts
	})
	for _, bucket := range buckets {
		for from, more := "", true; more && err == nil; {
			var list []*row.OldVersion
			list, err = versions.Scan(s.v.Rows, bucket, "", from, page)
			more = len(list) == page
			for _, o := range list {
				if from = versions.Position(o.Key, o.Number); o.Ino != 0 && purged()[start(s.v, o.Ino)] {
					top, failure := s.v.Path(bucket)
					keys.Add(path.Join(top, o.Key))
					err = cmp.Or(err, failure)
				}
			}
		}
	}
	return keys, err
}
