package query

import (
	"slices"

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
	smallRows    = 4096    // of all extents looked at: files after them are left out
)

// SmallFiles lists small regular files with numbers in [from, to), in order. It is quicker without extents. It
// leaves out copies that still share bytes with another file.
func SmallFiles(v meta.View, from, to dfs.Ino, extents bool) ([]SmallFile, error) {
	var list []SmallFile
	err := v.Rows.Scan(row.Key1(row.KindInode, uint64(from)), row.Key1(row.KindInode, uint64(to)), func(k, b []byte) (bool, error) {
		in, err := row.DecodeInode(dfs.Ino(row.Number(k, 0)), b)
		if err != nil || v.Visible(in) != nil {
			return true, err
		}
		if in.IsFile() && in.Size <= smallBytes && in.Body == 0 {
			list = append(list, SmallFile{Attr: v.AttrOf(in)})
		}
		return true, nil
	})
	if err != nil || !extents || len(list) == 0 {
		return list, err
	}
	at, rows := 0, 0
	err = v.Rows.Scan(row.Key1(row.KindExtent, uint64(list[0].Attr.Ino)), row.Key1(row.KindExtent, uint64(to)), func(k, b []byte) (bool, error) {
		body := dfs.Ino(row.Number(k, 0))
		for at < len(list) && list[at].Attr.Ino < body {
			at++
		}
		if rows++; at == len(list) || rows > smallRows {
			return false, nil
		}
		if list[at].Attr.Ino != body {
			return true, nil
		}
		e, err := row.DecodeExtent(row.Number(k, 1), b)
		list[at].Extents = slices.AppendSeq(list[at].Extents, meta.Records(e))
		return true, err
	})
	if rows > smallRows {
		list = list[:at]
	}
	list = slices.DeleteFunc(list, func(f SmallFile) bool { return len(f.Extents) > SmallExtents })
	return list, err
}
