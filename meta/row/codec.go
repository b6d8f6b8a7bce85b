package row

import (
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
)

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

// AppendString appends a length and that many bytes.
func AppendString(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// AppendTime appends seconds and nanoseconds.
func AppendTime(b []byte, t dfs.Time) []byte {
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

// Marker is the value of rows whose key has all the information.
var Marker = []byte{Version}

// HostMax bounds the strings that describe sessions, servers and masters.
const HostMax = dfs.PathMax

func decodeLayout(d *decoder) dfs.Layout {
	v := d.Uvarint()
	if v > 1<<16-1 {
		d.Fail(fmt.Errorf("layout %#x", v))
	}
	return dfs.Layout(v)
}

// Position is one server of a placement group's home.
type Position struct {
	Server dfs.NodeID
	Since  dfs.Epoch // fragments found before this epoch are on another server
}

// EncodeNumber appends a row of one number to b.
func EncodeNumber(b []byte, v uint64) []byte {
	return binary.AppendUvarint(append(b, Version), v)
}

// DecodeNumber reads a row of one number.
func DecodeNumber(what string, b []byte) (uint64, error) {
	d := Decode(what, b)
	v := d.Uvarint()
	return v, d.Done()
}
