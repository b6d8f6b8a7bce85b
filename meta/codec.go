package meta

import (
	"encoding/binary"
	"errors"

	"dfs"
	stored "dfs/meta/row"
)

const rowVersion = stored.Version

type decoder = stored.Decoder

func decode(what string, b []byte) decoder { return stored.Decode(what, b) }

func readRanges(d *decoder) []Range {
	n := d.Count(2)
	var list []Range
	for range n {
		r := Range{From: d.Uvarint()}
		r.To = r.From + d.Uvarint()
		if r.To < r.From {
			d.Fail(errors.New("range wraps around"))
		}
		list = append(list, r)
	}
	return list
}

func appendString(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

func appendTime(b []byte, t dfs.Time) []byte {
	b = binary.AppendVarint(b, t.Sec)
	return binary.AppendUvarint(b, uint64(t.Nsec))
}

func appendRanges(b []byte, list []Range) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, r := range list {
		b = binary.AppendUvarint(b, r.From)
		b = binary.AppendUvarint(b, r.To-r.From)
	}
	return b
}
