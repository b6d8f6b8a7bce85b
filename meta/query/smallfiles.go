package query

import (
	"dfs"
	"dfs/meta"
	"dfs/meta/row"
)

// SmallFile is a file and all its extents.
type SmallFile struct {
	Attr    dfs.Attr
	Extents []dfs.Extent
}

// Bounds of SmallFiles.
const (
	smallBytes   = 1 << 20 // a larger file is not small
	SmallExtents = 64      // of one file
	smallRows    = 4096    // extents of all files: files after them are left out
)

// SmallFiles lists small regular files with numbers in [from, to), in order. It is quicker without extents. It
// leaves out copies that still share bytes with another file.
func SmallFiles(v meta.View, from, to dfs.Ino, extents bool) ([]SmallFile, error) {
	var files []*row.Inode
	err := v.Rows.Scan(row.Key1(row.KindInode, uint64(from)), row.Key1(row.KindInode, uint64(to)), func(k, b []byte) (bool, error) {
		in, err := row.DecodeInode(dfs.Ino(row.Number(k, 0)), b)
		if err != nil || v.Visible(in) != nil {
			return true, err
		}
		if in.IsFile() && in.Size <= smallBytes && in.Body == 0 {
			files = append(files, in)
		}
		return true, nil
	})
	var few map[dfs.Ino][]dfs.Extent
	if err == nil && extents {
		few, err = fewExtents(v, files, SmallExtents)
	}
	if err != nil {
		return nil, err
	}
	list, rows := make([]SmallFile, 0, len(files)), 0
	for _, in := range files {
		own := few[in.Ino]
		if rows += len(own); rows > smallRows {
			break
		}
		if !extents || own != nil || in.Alloc == 0 {
			list = append(list, SmallFile{Attr: v.AttrOf(in), Extents: own})
		}
	}
	return list, nil
}
