package meta_test

import (
	"dfs"
	. "dfs/meta"
)

// pack copies the bytes of some present or old row, lets a program change files, and gives the row the copy.
func (h *history) pack() {
	var rows []ExtentRow
	if err := h.view().EachExtentRow(func(r ExtentRow) error { rows = append(rows, r); return nil }); err != nil {
		h.t.Fatal(err)
	}
	holder := h.nextIno
	if len(rows) == 0 || h.try(&Create{Parent: dfs.RootIno, Ino: holder, Mode: dfs.TypeFile, Tmpfile: true}).Errno != dfs.OK {
		return
	}
	h.nextIno++
	r := rows[h.rng.IntN(len(rows))]
	h.commit(FileCommit{Ino: holder}, 0, h.bytes[r.Record])
	h.program()
	h.own(&Repoint{Holder: holder, Rows: []Repointed{{r, uint64(r.Start)}}})
	h.own(&Reap{Inodes: []dfs.Ino{holder}})
}
