package data

import (
	"math/bits"
	"slices"

	"dfs"
	appender "dfs/client/append"
	"dfs/client/journal"
)

// segment is a run of dirty bytes: the first n of buf, at off in the file. It grows in place while
// there is room.
type segment struct {
	Off int64
	N   int
	Buf *appender.Buffer
}

func (s *segment) End() int64 { return s.Off + int64(s.N) }

func (s *segment) bytes() []byte { return s.Buf.Bytes[:s.N] }

// dirtyList is the dirty bytes of one file: segments in order of offset, which never overlap. It
// has written bytes only.
type dirtyList struct {
	Segs   []segment
	Bytes  int64
	Stream int64 // the end of the last block that was written in full; 0: none
}

// After returns the index of the first segment that ends after off.
func (d *dirtyList) After(off int64) int {
	i, _ := slices.BinarySearchFunc(d.Segs, off, func(s segment, off int64) int {
		if s.End() > off {
			return 1
		}
		return -1
	})
	return i
}

// write puts p at off, over older bytes. alloc returns a buffer of n bytes, or nil if there is no
// memory: then write returns less than len(p).
func (d *dirtyList) write(p []byte, off int64, alloc func(n int) *appender.Buffer) int {
	done := 0
	for done < len(p) {
		at, rest := off+int64(done), p[done:]
		i := d.After(at)
		if i < len(d.Segs) && d.Segs[i].Off <= at { // over dirty bytes
			s := &d.Segs[i]
			done += copy(s.bytes()[at-s.Off:], rest)
			continue
		}
		if i < len(d.Segs) { // up to the next segment at most
			rest = rest[:min(int64(len(rest)), d.Segs[i].Off-at)]
		}
		if i > 0 && d.Segs[i-1].End() == at && d.Segs[i-1].N < len(d.Segs[i-1].Buf.Bytes) { // behind the segment before
			s := &d.Segs[i-1]
			n := copy(s.Buf.Bytes[s.N:], rest)
			s.N += n
			d.Bytes += int64(n)
			done += n
			continue
		}
		before := 0
		if at > 0 && at == d.Stream { // full records share a row at the masters
			before = dfs.RecordBytes
		} else if i > 0 && d.Segs[i-1].End() == at {
			before = len(d.Segs[i-1].Buf.Bytes)
		}
		buf := alloc(capacity(at, len(rest), before))
		if buf == nil {
			break
		}
		n := copy(buf.Bytes, rest)
		d.Segs = slices.Insert(d.Segs, i, segment{Off: at, N: n, Buf: buf})
		d.Bytes += int64(n)
		done += n
	}
	return done
}

// capacity returns the size of a buffer for n bytes at off, behind a buffer of before bytes. A
// stream of writes gets ever larger buffers. None crosses a multiple of the record size in the
// file, so that aligned reads touch one record each.
func capacity(off int64, n, before int) int {
	c := max(1<<bits.Len(uint(n-1)), dfs.PageBytes)
	c = max(c, 2*before)
	room := dfs.RecordBytes - int(off%dfs.RecordBytes)
	return min(c, room)
}

// cut removes all bytes from size on.
func (d *dirtyList) cut(size int64) {
	for i := len(d.Segs) - 1; i >= 0; i-- {
		s := &d.Segs[i]
		if s.End() <= size {
			break
		}
		if s.Off < size {
			n := int(size - s.Off)
			d.Bytes -= int64(s.N - n)
			s.N = n
			s.Buf.Entry.Publish(journal.Written, n)
			break
		}
		d.Bytes -= int64(s.N)
		s.Buf.Drop()
		d.Segs = d.Segs[:i]
	}
}

// end returns the offset after the last dirty byte, 0 if there is none.
func (d *dirtyList) end() int64 {
	if len(d.Segs) == 0 {
		return 0
	}
	return d.Segs[len(d.Segs)-1].End()
}

// Gap is a part of a read that is still to be filled: p[from:to].
type Gap struct{ From, To int }

// lay copies src, which is at srcOff in the file, into the gaps of p (at off) that it covers. It
// returns the gaps that are left.
func lay(gaps []Gap, p []byte, off int64, src []byte, srcOff int64) []Gap {
	lo, hi := srcOff-off, srcOff-off+int64(len(src))
	if hi <= 0 || lo >= int64(len(p)) {
		return gaps
	}
	for i := 0; i < len(gaps); i++ {
		g := gaps[i]
		a, b := max(int64(g.From), lo), min(int64(g.To), hi)
		if a >= b {
			continue
		}
		copy(p[a:b], src[a-lo:])
		var left []Gap
		if int64(g.From) < a {
			left = append(left, Gap{g.From, int(a)})
		}
		if b < int64(g.To) {
			left = append(left, Gap{int(b), g.To})
		}
		gaps = slices.Replace(gaps, i, i+1, left...)
		i += len(left) - 1
	}
	return gaps
}
