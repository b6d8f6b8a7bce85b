package rewrite

import (
	"cmp"
	"context"
	"path"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
	"dfs/meta/versions"
	"dfs/object"
)

// misplacedVersions is misplaced for the old versions of objects. It also returns their bytes to convert.
func (c *conversion) misplacedVersions(ctx context.Context, v meta.View) (found []member, bytes uint64, err error) {
	err = c.eachVersion(ctx, v, func(m member) error {
		k, err := c.storageOf(readingOf(v), m, m.layout)
		if !k.as {
			found, bytes = append(found, m), bytes+k.other
		}
		return err
	})
	return found, bytes, err
}

// eachVersion calls fn for the old versions of the job's objects, which no walk meets. Unlike snapshots, they may stay for ever.
func (c *conversion) eachVersion(ctx context.Context, v meta.View, fn func(member) error) error {
	top := c.now().Ino
	buckets, err := versions.Folders(v.Rows)
	for _, bucket := range buckets {
		whole, wholeErr := liesIn(v, bucket, top)
		part, partErr := liesIn(v, top, bucket)
		if err = cmp.Or(err, wholeErr, partErr); err != nil || !whole && !part {
			continue
		}
		err = versions.Each(v.Rows, bucket, "", "", func(o *row.OldVersion) (bool, error) {
			m, err := c.memberOf(v, bucket, o)
			if m.ino != 0 {
				err = fn(m)
			}
			return true, cmp.Or(err, ctx.Err())
		})
	}
	return err
}

// memberOf goes by the folder of the key. If that is gone, nothing says that less redundancy is enough.
func (c *conversion) memberOf(v meta.View, bucket dfs.Ino, o *row.OldVersion) (none member, _ error) {
	if o.Ino == 0 || c.isSkipped(o.Ino) {
		return none, nil
	}
	above, _ := path.Split(object.Path(o.Key))
	way := meta.Target{Folder: bucket, Below: above}
	dir, n, err := v.Deepest(way)
	if err == nil && !dir.IsDir() {
		dir, n, err = v.Deepest(way.Prefix(n - 1))
	}
	file, fileErr := v.GetAttr(o.Ino)
	inside, insideErr := liesIn(v, dir.Ino, c.now().Ino)
	if err = cmp.Or(err, fileErr, insideErr); err != nil || !inside || !file.IsFile() {
		return none, err
	}
	m := member{o.Ino, dir.Layout, dir.Ino}
	if n < len(way.Names()) && m.layout.Parity() < file.Layout.Parity() {
		m.layout = file.Layout
	}
	return m, nil
}

// liesIn reports whether a folder is another one, or below it.
func liesIn(v meta.View, inner, outer dfs.Ino) (bool, error) {
	f, err := v.Latest(inner)
	if f.Inode == nil || inner == outer {
		return inner == outer, err
	}
	above, err := f.Ancestors(outer, v.Latest)
	return slices.ContainsFunc(above, func(a meta.Version) bool { return a.Ino == outer }), err
}
