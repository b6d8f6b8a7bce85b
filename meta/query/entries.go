package query

import (
	"errors"
	"slices"

	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// AddAttrs gives the entries of a listing their attributes, as View.GetAttr would. An entry gets none if its inode is gone, or
// outside the caller's subvolume. The entries must not be of a snapshot or the trash, and their order changes.
//
// It also returns all extents of the small files that have at most extentsMax.
func AddAttrs(v meta.View, entries []*dfs.Entry, extentsMax int) (map[dfs.Ino][]dfs.Extent, error) {
	var small []*row.Inode
	err := meta.EachOf(scanInodes(v), row.KindInode, entries, func(e *dfs.Entry) uint64 { return uint64(e.Ino) }, func(links []*dfs.Entry, _, stored []byte) (bool, error) {
		in, err := row.DecodeInode(links[0].Ino, stored)
		if err != nil {
			return false, err
		}
		if err := v.Visible(in); errors.As(err, new(dfs.Errno)) {
			return true, nil
		} else if err != nil {
			return false, err
		}
		for _, e := range links {
			e.Attr = v.AttrOf(in)
		}
		if extentsMax > 0 && in.IsFile() && in.Alloc > 0 && in.Size <= smallBytes {
			small = append(small, in)
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	return fewExtents(v, small, extentsMax)
}

// scanInodes is the Scan of a view, for rows of inodes. An inode without neighbours costs less by Get.
func scanInodes(v meta.View) func(lo, hi []byte, fn func(k, stored []byte) (bool, error)) error {
	return func(lo, hi []byte, fn func(k, stored []byte) (bool, error)) error {
		if row.Number(hi, 0)-row.Number(lo, 0) > 1 {
			return v.Rows.Scan(lo, hi, fn)
		}
		stored, err := v.Rows.Get(lo)
		if err == nil && stored != nil {
			_, err = fn(lo, stored)
		}
		return err
	}
}

// fewExtents returns the extents of those files that have at most so many. It sorts the files by their bodies.
func fewExtents(v meta.View, files []*row.Inode, most int) (map[dfs.Ino][]dfs.Extent, error) {
	extents := make(map[dfs.Ino][]dfs.Extent, len(files))
	for len(files) > 0 {
		var rest []*row.Inode
		err := meta.EachOf(v.Rows.Scan, row.KindExtent, files, (*row.Inode).BodyOf, func(same []*row.Inode, k, stored []byte) (bool, error) {
			in := same[0]
			e, err := row.DecodeExtent(row.Number(k, 1), stored)
			if err != nil {
				return false, err
			}
			extents[in.Ino] = slices.AppendSeq(extents[in.Ino], meta.Records(e))
			if len(extents[in.Ino]) <= most && e.End() <= in.Size {
				return true, nil
			}
			// The file can have thousands more, also behind its end during a truncation. So a new scan begins after it.
			delete(extents, in.Ino)
			rest = files[slices.Index(files, in)+len(same):]
			return false, nil
		})
		if files = rest; err != nil {
			return nil, err
		}
	}
	return extents, nil
}
