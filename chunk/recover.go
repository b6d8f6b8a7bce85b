package chunk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// load recovers the files of a chunk at its first use, and puts the best one in the place of the stand-in. It returns
// that one as use does, or nil if the chunk has no fragment or another one by now.
//
// +checklocks:standIn.writeMu
func (s *Store) load(standIn *fragment, spares []*fragment) *fragment {
	id := standIn.id
	var found []*fragment
	for _, name := range append([]*fragment{standIn}, spares...) {
		c := &fragment{id: id, fragment: name.fragment, volume: name.volume, named: true}
		if standIn.closed || c.volume.hung.Load() {
			c.damaged, c.again = true, true
		} else if !s.loadFile(c) {
			continue
		}
		found = append(found, c)
	}
	slices.SortStableFunc(found, func(a, b *fragment) int {
		return cmp.Or(cmp.Compare(b.worth(), a.worth()), cmp.Compare(a.volume.index, b.volume.index))
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fragments[id] != standIn {
		return nil // its disk was given up, and it was restored on another one
	}
	delete(s.fragments, id)
	delete(s.surplus, id)
	if len(found) == 0 {
		return nil
	}
	c := found[0]
	c.users.Store(1)
	c.closed = s.closed // +checklocksignore: no other goroutine has the fragment yet
	s.fragments[id] = c
	if len(found) > 1 {
		s.logger.Warn("two data folders have a file of the same chunk; the surplus goes after the other file is verified", "file", c.path(), "surplus", found[1].path())
		s.surplus[id] = found[1:]
	}
	return c
}

// worth ranks the files of one chunk: the longest whole one first, and one that is known to be damaged last.
func (c *fragment) worth() int64 {
	switch {
	case c.again:
		return -1
	case c.damaged:
		return -2
	}
	return int64(c.info().End)
}

// loadFile gives a new fragment the state of its file. It returns false if the file is no fragment of this store.
// A damaged or foreign file is no error: loadFile logs it, and marks the fragment as damaged or leaves the file alone.
func (s *Store) loadFile(c *fragment) bool {
	kept, err := s.restore(c)
	switch {
	case errors.Is(err, errForeign):
		s.logger.Error("fragment file does not match its name; ignored", "file", c.path(), "err", err)
		return false
	case errors.Is(err, record.ErrFormat), errors.Is(err, record.ErrTooNew):
		c.damaged = true
		s.logger.Error("fragment file damaged; reads of this chunk fail on this server", "file", c.path(), "err", err)
	case err != nil:
		if c.damaged, c.again = true, true; IsStarved(err) {
			c.starved = verdict(err)
		}
		s.logger.Error("fragment file cannot be read; its next use tries again", "file", c.path(), "err", err)
	case !kept:
		s.logger.Info("removed a fragment file that a crash left incomplete", "file", c.path())
		return false
	}
	return true
}

// errForeign says that a file is whole, and that it does not belong to this store.
var errForeign = errors.New("it does not belong to this store")

// restore reads the state of a fragment from its file, cuts off what a crash tore, and syncs the result.
// kept is false if there is no fragment: a header that never reached the disk means that no record was
// acknowledged, so restore removes the file.
//
// +checklocksignore: the caller has just made the fragment
func (s *Store) restore(c *fragment) (kept bool, err error) {
	file, readOnly, err := c.open()
	if err != nil {
		return false, err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return false, err
	}
	m, err := readMarks(file, c.id)
	if err != nil {
		return false, err
	}
	if !m.whole() && size > int64(m.from) && !readOnly {
		// Some bytes may be in the kernel's memory only: a process was killed before it synced them, or
		// its sync failed, and then no later sync saves them. The same holds for the marks.
		if err := disk.Secure(file, int64(m.from), size, true); err != nil {
			return false, err
		}
		if m, err = readMarks(file, c.id); err != nil {
			return false, err
		}
	}
	lost := m.lost
	if !lost {
		h, err := decodeHeader(m.block)
		if errors.Is(err, record.ErrFormat) {
			s.logger.Warn("the header of a fragment file is damaged; its records take its place", "file", c.path(), "err", err)
			h, err = c.mendHeader(file, size, readOnly)
		}
		if err != nil {
			return false, err
		}
		own := c.volume.id.Cluster
		if h.Chunk != c.id || h.Fragment != c.fragment || own != 0 && h.Cluster != 0 && h.Cluster != own {
			return false, fmt.Errorf("its header is of fragment %d of chunk %s of cluster %s: %w", h.Fragment, h.Chunk, h.Cluster, errForeign)
		}
		c.session = h.Session
		if m.whole() {
			// The seal mark may be in the kernel's memory only. A Seal writes it again.
			end := m.end
			c.sealed, c.end, c.synced, c.recovered, c.marked = true, end, end, end, end
			if size < int64(end) {
				c.cutAt = uint32(size)
				s.logger.Error("fragment file is shorter than it was when it was sealed", "file", c.path(), "bytes", size, "want", end)
			}
			return true, nil
		}
		c.sealed = m.sealed // at the end of its last record
	}
	from := m.from
	if int64(from) > size {
		from = 0
	}
	end, last, err := scan(file, c, scanRange{max(int64(from), dfs.FirstRecord), min(size, dfs.ChunkBytes)})
	if err == nil && readOnly && size > int64(from) {
		err = fmt.Errorf("%w: %w", errUnread, syscall.EROFS) // the tail can be neither synced nor cut
	}
	if errors.Is(err, errUnread) && !lost && end > dfs.FirstRecord {
		// Some kernels refuse to read what they could not write. But the rest may also hold acknowledged records,
		// so the file stays as it is for the next start.
		s.logger.Error("the end of a fragment file cannot be read; the records before it are served", "file", c.path(), "end", end, "err", err)
		c.end, c.synced, c.recovered, c.zeroed, c.marked = end, end, end, end, end
		c.unread, c.failed = true, err
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if lost && last == nil {
		return false, c.volume.fs.Remove(c.path())
	}
	if lost {
		// All else of the first sync has reached the disk. The records have what the header had.
		c.session = last.Session
		h := header{Chunk: c.id, Fragment: c.fragment, Session: c.session, Cluster: c.volume.id.Cluster}
		if _, err := file.WriteAt(encodeHeader(h), 0); err != nil {
			return false, err
		}
	}
	if size > int64(end) {
		if err := cut(file, end); err != nil {
			return false, err
		}
	}
	if lost || size > int64(end) {
		if err := file.Sync(); err != nil {
			return false, err
		}
	}
	c.end, c.synced, c.recovered, c.zeroed, c.marked = end, end, end, end, end
	if end == from {
		return true, nil
	}
	// The mark comes after the sync, because it must not cover records that a failed sync has lost.
	_, err = file.WriteAt(encodeMark(scanMagic, c.id, end), scanOff)
	return true, err
}

// mendHeader takes a damaged header from the records, each of which repeats it. Else one flipped bit would cost the whole copy.
func (c *fragment) mendHeader(file disk.File, size int64, readOnly bool) (header, error) {
	_, last, err := scan(file, c, scanRange{dfs.FirstRecord, min(size, dfs.ChunkBytes)})
	if last == nil {
		return header{}, cmp.Or(err, fmt.Errorf("neither a header nor a record: %w", record.ErrFormat))
	}
	h := header{Chunk: c.id, Fragment: c.fragment, Session: last.Session, Cluster: c.volume.id.Cluster}
	if readOnly {
		return h, nil
	}
	_, err = file.WriteAt(encodeHeader(h)[:headerBytes], 0) // without a sync: after a crash it is mended again
	return h, err
}

// marks is what the header block of a fragment file says.
type marks struct {
	block  []byte
	lost   bool   // the header is missing
	from   uint32 // the header and the records before this were on disk; 0: not known
	sealed bool
	end    uint32 // where the fragment was sealed; 0: not known
}

// whole reports whether all records of a sealed fragment were on disk.
func (m marks) whole() bool { return !m.lost && m.end > 0 && m.from >= m.end }

func readMarks(file disk.File, id dfs.ChunkID) (m marks, err error) {
	m.block = make([]byte, dfs.PageBytes)
	n, err := file.ReadAt(m.block, 0)
	if err != nil && err != io.EOF {
		return m, err
	}
	m.block = m.block[:n]
	if m.lost = isZero(m.block[:min(n, sealOff)]); m.lost {
		return m, nil
	}
	// A damaged mark is as good as none.
	if end, ok, err := decodeMark(m.block, scanOff, scanMagic, id); ok && err == nil {
		m.from = end
	}
	end, sealed, err := decodeMark(m.block, sealOff, sealMagic, id)
	if m.sealed = sealed; sealed && err == nil {
		m.end = end
		synced := binary.LittleEndian.Uint32(m.block[sealOff+sealSynced:])
		if synced == 0 {
			synced = end
		}
		m.from = max(m.from, min(synced, end))
	}
	return m, nil
}

// errUnread says that scan could not read a file to its end. Its results hold for the part before.
var errUnread = errors.New("the rest cannot be read")

// scanBytes is how much of a file scan reads at once. A record always fits.
const scanBytes = 2 << 20

// scanRange is a part of a fragment file, in bytes.
type scanRange struct{ from, to int64 }

// scan finds the end of the last whole record. It skips pages in which no record begins: a crash tore that
// record, or it was damaged later. It keeps the records behind, because they may have been acknowledged.
// Reads of the skipped pages fail by their checksums.
func scan(file disk.File, c *fragment, r scanRange) (end uint32, last *record.Header, err error) {
	end = uint32(r.from)
	window := make([]byte, min(max(r.to-r.from, 0), scanBytes))
	var base, have int64 // the part of the file that window holds
	var unread error
	in := &aroundBadSectors{file: file}
	for off, size := r.from, r.to; off < size; {
		if need := min(off+dfs.PageBytes+dfs.FragmentBytes, size); off < base || need > base+have {
			n, err := in.ReadAt(window[:min(int64(len(window)), size-off)], off)
			if err != nil && err != io.EOF {
				unread, size = fmt.Errorf("%w: %w", errUnread, err), off+int64(n)
			}
			base, have = off, int64(n)
			if n == 0 {
				break
			}
		}
		b := window[off-base : have]
		if h, is := record.DecodeHole(b[:min(len(b), dfs.PageBytes)], uint32(off)); is && h.Chunk == c.id && h.Fragment == c.fragment {
			off += int64(h.Space())
			end = uint32(off)
			continue
		}
		h, err := record.Decode(b[:min(len(b), dfs.PageBytes)], uint32(off))
		own := h.Chunk == c.id && h.Fragment == c.fragment && cmp.Or(c.session, h.Session) == h.Session
		switch {
		case own && errors.Is(err, record.ErrTooNew):
			return 0, nil, err // this program must not cut the file
		case own && err == nil && whole(b, h):
			off += int64(h.Space())
			end, last = uint32(off), &h
		default:
			off += dfs.PageBytes
		}
	}
	if err := in.behind(int64(end)); err != nil {
		unread = fmt.Errorf("%w: %w", errUnread, err)
	}
	return end, last, unread
}

// whole reports whether b holds the payload of the record at its begin.
func whole(b []byte, h record.Header) bool {
	from, to := int(h.Head()), int(h.Head()+h.Len)
	return len(b) >= to && dfs.CheckPages(0, b[from:to], h.CRCs) == nil
}
