package client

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
	off int64
	n   int
	buf *appender.Buffer
}

func (s *segment) end() int64    { return s.off + int64(s.n) }
func (s *segment) bytes() []byte { return s.buf.Bytes[:s.n] }

// dirtyList is the dirty bytes of one file: segments in order of offset, which never overlap. It
// has written bytes only.
type dirtyList struct {
	segs   []segment
	bytes  int64
	stream int64 // the end of the last block that was written in full; 0: none
}

// after returns the index of the first segment that ends after off.
func (d *dirtyList) after(off int64) int {
	i, _ := slices.BinarySearchFunc(d.segs, off, func(s segment, off int64) int {
		if s.end() > off {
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
		i := d.after(at)
		if i < len(d.segs) && d.segs[i].off <= at { // over dirty bytes
			s := &d.segs[i]
			done += copy(s.bytes()[at-s.off:], rest)
			continue
		}
		if i < len(d.segs) { // up to the next segment at most
			rest = rest[:min(int64(len(rest)), d.segs[i].off-at)]
		}
		if i > 0 && d.segs[i-1].end() == at && d.segs[i-1].n < len(d.segs[i-1].buf.Bytes) { // behind the segment before
			s := &d.segs[i-1]
			n := copy(s.buf.Bytes[s.n:], rest)
			s.n += n
			d.bytes += int64(n)
			done += n
			continue
		}
		before := 0
		if at > 0 && at == d.stream { // full records share a row at the masters
			before = dfs.RecordBytes
		} else if i > 0 && d.segs[i-1].end() == at {
			before = len(d.segs[i-1].buf.Bytes)
		}
		buf := alloc(capacity(at, len(rest), before))
		if buf == nil {
			break
		}
		n := copy(buf.Bytes, rest)
		d.segs = slices.Insert(d.segs, i, segment{off: at, n: n, buf: buf})
		d.bytes += int64(n)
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
	for i := len(d.segs) - 1; i >= 0; i-- {
		s := &d.segs[i]
		if s.end() <= size {
			break
		}
		if s.off < size {
			n := int(size - s.off)
			d.bytes -= int64(s.n - n)
			s.n = n
			s.buf.Entry.Publish(journal.Written, n)
			break
		}
		d.bytes -= int64(s.n)
		s.buf.Drop()
		d.segs = d.segs[:i]
	}
}

// end returns the offset after the last dirty byte, 0 if there is none.
func (d *dirtyList) end() int64 {
	if len(d.segs) == 0 {
		return 0
	}
	return d.segs[len(d.segs)-1].end()
}

// gap is a part of a read that is still to be filled: p[from:to].
type gap struct{ from, to int }

// lay copies src, which is at srcOff in the file, into the gaps of p (at off) that it covers. It
// returns the gaps that are left.
func lay(gaps []gap, p []byte, off int64, src []byte, srcOff int64) []gap {
	lo, hi := srcOff-off, srcOff-off+int64(len(src))
	if hi <= 0 || lo >= int64(len(p)) {
		return gaps
	}
	for i := 0; i < len(gaps); i++ {
		g := gaps[i]
		a, b := max(int64(g.from), lo), min(int64(g.to), hi)
		if a >= b {
			continue
		}
		copy(p[a:b], src[a-lo:])
		var left []gap
		if int64(g.from) < a {
			left = append(left, gap{g.from, int(a)})
		}
		if b < int64(g.to) {
			left = append(left, gap{int(b), g.to})
		}
		gaps = slices.Replace(gaps, i, i+1, left...)
		i += len(left) - 1
	}
	return gaps
}
