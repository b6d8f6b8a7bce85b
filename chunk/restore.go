package chunk

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// partSuffix ends the name of a fragment file that is being restored. The next start removes such a file.
const partSuffix = ".part"

// strangeSuffix is added to the name of a file that does not belong to the store. The file stays.
const strangeSuffix = ".other"

// Lost is a fragment of a sealed chunk that has to be restored.
type Lost struct {
	Chunk    dfs.ChunkID
	Fragment uint32
	Session  dfs.SessionID // of the chunk
	End      uint32        // offset up to which the chunk's records were committed
	// Pace is called with the data folder and the size of each record before it is written. An error ends Restore. It may be nil.
	Pace func(dir string, bytes int) error
}

// Restore writes a fragment of a sealed chunk from its records, and replaces what the store has of this
// chunk. next returns the records in order, with the payload of the fragment to restore, and io.EOF after
// the last one. The headers may be those of any fragment. Restore does not use a record after the next
// call. When it returns nil, the fragment is on disk. After an error the store is as it was. Errors wrap
// a dfs.Errno.
func (s *Store) Restore(l Lost, next func() (record.Header, []byte, error)) error {
	if layout := l.Chunk.Layout(); !layout.Valid() || int64(l.Fragment) >= int64(layout.Width()) || l.End < dfs.FirstRecord || l.End > dfs.ChunkBytes {
		return fmt.Errorf("fragment %d of chunk %s up to %d: %w", l.Fragment, l.Chunk, l.End, dfs.EINVAL)
	}
	old := s.use(l.Chunk)
	defer s.done(old)
	if old != nil && !old.volume.broken.Load() {
		if err := old.volume.answers(); err != nil { // it will be replaced
			return fmt.Errorf("restore chunk %s: %w", l.Chunk, err)
		}
	}
	var v *volume
	if old != nil && old.volume.works() && old.volume.spare() >= int64(l.End) {
		v = old.volume
	} else {
		var err error
		if v, err = s.spread.choose(s.volumes); err != nil {
			return err
		}
	}
	if err := v.take(int64(l.End)); err != nil {
		return err
	}
	part := v.fragmentPath(l.Chunk, l.Fragment) + partSuffix
	err := s.writePart(v, part, l, next)
	if err == nil {
		err = s.replace(old, v, part, l)
	}
	if err != nil {
		if v.suspectAfter(err); errors.As(err, new(*os.PathError)) { // not the error of a source
			v.appendFailed(err)
		}
		_ = v.fs.Remove(part) // if it stays, the next start removes it
		return fmt.Errorf("restore chunk %s: %w", l.Chunk, verdict(err))
	}
	v.refusals.succeeded()
	return nil
}

// restoreSync is how many bytes of a new fragment are written between two syncs. The sync of an append
// waits for all of them.
const restoreSync = 4 << 20

// writePart writes a whole fragment file, and syncs it.
func (s *Store) writePart(v *volume, part string, l Lost, next func() (record.Header, []byte, error)) error {
	file, err := v.fs.OpenFile(part, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	defer file.Close()
	block := encodeHeader(header{Chunk: l.Chunk, Fragment: l.Fragment, Session: l.Session, Cluster: s.Cluster()})
	copy(block[sealOff:], encodeMark(sealMagic, l.Chunk, l.End))
	if _, err := file.WriteAt(block, 0); err != nil {
		return err
	}
	c := &fragment{id: l.Chunk, fragment: l.Fragment, volume: v}
	synced := uint32(0)
	for off := uint32(dfs.FirstRecord); ; {
		h, data, err := next()
		if err == io.EOF {
			if off != l.End {
				return fmt.Errorf("the records end at %d, not at %d: %w", off, l.End, dfs.EIO)
			}
			break
		}
		if err != nil {
			return err
		}
		if h.Hole > 0 && h.Chunk == l.Chunk && h.Offset == off && int64(off)+int64(h.Hole) <= int64(l.End) {
			h.Fragment = l.Fragment
			if _, err := file.WriteAt(record.EncodeHole(h), int64(off)); err != nil {
				return err
			}
			off += h.Hole
			continue
		}
		r := Record{
			Chunk: h.Chunk, Fragment: l.Fragment, Session: h.Session, Epoch: h.Epoch, Offset: h.Offset, RecordLen: h.RecordLen,
			CRCs: dfs.PageCRCs(nil, data), Data: data, Intents: h.Intents,
		}
		h.Fragment, h.Len, h.CRCs = l.Fragment, uint32(len(data)), r.CRCs
		if err := check(r); err != nil {
			return err
		}
		if h.Chunk != l.Chunk || h.Session != l.Session || h.Offset != off || int64(off)+int64(h.Space()) > int64(l.End) {
			return fmt.Errorf("record of chunk %s and session %s at %d, where the one at %d belongs: %w", h.Chunk, h.Session, h.Offset, off, dfs.EIO)
		}
		if l.Pace != nil {
			if err := l.Pace(v.dir, int(h.Space())); err != nil {
				return err
			}
		}
		if err := c.write(file, h, data); err != nil {
			return err
		}
		off += h.Space()
		if off-synced >= restoreSync {
			if err := file.Sync(); err != nil {
				return err
			}
			synced = off
		}
	}
	if err := file.Truncate(int64(l.End)); err != nil { // the last page of a large record may be short
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	// A move deletes its source next. Reading everything back would halve the speed of repair, so only a last copy gets that.
	if err := readBack(file, block); err != nil || l.Chunk.Layout().Parity() > 0 {
		return err
	}
	return c.verify(file, l.End, func(int) error { return nil })
}

// replace gives the new file its name, and serves it.
func (s *Store) replace(old *fragment, v *volume, part string, l Lost) error {
	c := &fragment{
		id: l.Chunk, fragment: l.Fragment, session: l.Session, volume: v, recovered: l.End,
		end: l.End, synced: l.End, zeroed: l.End, marked: l.End, named: true, sealed: true, sealDurable: true,
	}
	left := old != nil && old.volume.broken.Load() // its disk may never answer, so replace leaves it alone
	if old != nil && !left {
		old.writeMu.Lock()
		defer old.writeMu.Unlock()
	}
	s.mu.RLock()
	closed := s.closed
	s.mu.RUnlock()
	switch {
	case closed:
		return ErrClosed
	case !s.serves(l.Chunk, old):
		return fmt.Errorf("another request has changed it meanwhile: %w", dfs.ESTALE)
	}
	if old == nil { // a file that is not what its name says may be in the way
		if err := v.fs.Rename(c.path(), c.path()+strangeSuffix); err != nil && !isNotExist(err) {
			return err
		}
	}
	if err := v.fs.Rename(part, c.path()); err != nil {
		return err
	}
	if err := v.fs.SyncDir(v.shardPath(l.Chunk)); err != nil {
		return err
	}
	s.mu.Lock()
	s.keepLocked(c)
	s.noteAddedLocked(c.id)
	s.mu.Unlock()
	s.heads.Drop(l.Chunk)
	if old == nil {
		return nil
	}
	old.mu.Lock()
	old.deleted = true
	old.mu.Unlock()
	if left {
		return nil
	}
	s.files.forget(old)
	if old.path() != c.path() {
		if err := old.volume.fs.Remove(old.path()); err != nil && !isNotExist(err) {
			s.logger.Warn("fragment restored in another data folder, but its old file could not be removed", "file", old.path(), "err", err)
		}
	}
	return nil
}

// Verify reads and checks all records of a fragment up to an offset. It calls pace with the size of each
// record, and stops if pace returns an error. Errors wrap ErrHung, or a dfs.Errno: ENOENT if the chunk is
// not here, EIO if the fragment is not whole.
func (s *Store) Verify(id dfs.ChunkID, end uint32, pace func(bytes int) error) error {
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	err := c.verifyFile(end, pace)
	if isEIO(err) && !errors.Is(err, ErrHung) && s.serveSurplus(c, end, pace) {
		return nil
	}
	return err
}

func (c *fragment) verifyFile(end uint32, pace func(bytes int) error) error {
	id := c.id
	if err := cmp.Or(c.volume.answers(), c.starved); err != nil {
		return fmt.Errorf("chunk %s: %w", id, err)
	}
	if c.damaged {
		return fmt.Errorf("chunk %s is damaged here: %w", id, dfs.EIO)
	}
	c.mu.Lock()
	synced := c.synced
	c.mu.Unlock()
	if synced < end {
		return fmt.Errorf("chunk %s ends at %d here, before %d: %w", id, synced, end, dfs.EIO)
	}
	file, err := c.openByName()
	if err != nil {
		return err
	}
	defer file.Close()
	if end > dfs.FirstRecord {
		// Cached pages would hide damage on the disk, and the pages that a scrub reads would push out those of programs.
		// Where the kernel keeps pages, checking them is better than no check.
		evict := func() { _, _ = file.Evict() }
		evict()
		defer evict()
	}
	block := make([]byte, dfs.PageBytes)
	if _, err := file.ReadAt(block, 0); err != nil && err != io.EOF {
		return fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	if h, err := decodeHeader(block); err != nil || h.Chunk != id {
		return fmt.Errorf("chunk %s: header of its file: %w", id, errors.Join(dfs.EIO, err))
	}
	for {
		holed := c.holed.Load()
		err := c.verify(file, end, pace)
		if err == nil || holed == c.holed.Load() && holed%2 == 0 {
			return err
		}
		// Reclaim has made holes meanwhile, so the bytes may be half old and half new.
		if err := pace(dfs.PageBytes); err != nil {
			return err
		}
	}
}

// Look checks the header and the length of a fragment's file. It returns the errors of Verify.
func (s *Store) Look(id dfs.ChunkID, end uint32) error {
	if err := s.Verify(id, dfs.FirstRecord, func(int) error { return nil }); err != nil {
		return err
	}
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	file, err := c.openByName()
	if err != nil {
		return err
	}
	defer file.Close()
	// The payload of the last record may end within its last page.
	if size, err := file.Size(); err != nil || size+dfs.PageBytes <= int64(end) {
		return fmt.Errorf("chunk %s: its file has %d bytes of %d: %w", id, size, end, errors.Join(dfs.EIO, err))
	}
	return nil
}

// openByName opens the file that the next start would find. The one that the store has open may have been deleted or
// replaced. That one stays open, because repair can still save its records.
func (c *fragment) openByName() (disk.File, error) {
	file, err := c.volume.fs.Open(c.path())
	if isNotExist(err) {
		err = fmt.Errorf("its file is gone: %w", dfs.EIO)
	}
	if err != nil {
		return nil, fmt.Errorf("chunk %s: %w", c.id, verdict(err))
	}
	return file, nil
}

// verify reads a fragment once.
func (c *fragment) verify(file io.ReaderAt, end uint32, pace func(bytes int) error) error {
	in := record.NewStream(io.NewSectionReader(file, dfs.FirstRecord, int64(end)-dfs.FirstRecord), dfs.FirstRecord)
	for in.Off() < end {
		h, _, err := in.Next()
		if err == nil && (h.Chunk != c.id || h.Fragment != c.fragment) {
			err = fmt.Errorf("record at %d is of fragment %d of chunk %s: %w", h.Offset, h.Fragment, h.Chunk, dfs.EIO)
		}
		if err != nil {
			return fmt.Errorf("chunk %s: %w", c.id, verdict(err))
		}
		n := int(h.Len)
		if err := pace(max(n, dfs.PageBytes)); err != nil {
			return err
		}
	}
	return nil
}

// Raw is a part of a fragment's file.
type Raw struct {
	Fragment uint32
	Session  dfs.SessionID
	Data     []byte
}

// ReadRaw reads a part of a fragment's file as it is, up to the last acknowledged record. The caller checks
// the records. The result is shorter than p at the end of the file, and before a part that cannot be read.
// Errors wrap a dfs.Errno: ENOENT or EIO.
func (s *Store) ReadRaw(id dfs.ChunkID, off uint32, p []byte) (Raw, error) {
	c := s.use(id)
	defer s.done(c)
	switch {
	case c == nil:
		return Raw{}, fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	case c.damaged:
		return Raw{}, fmt.Errorf("chunk %s is damaged here: %w", id, dfs.EIO)
	}
	c.mu.Lock()
	synced := c.synced
	c.mu.Unlock()
	out := Raw{Fragment: c.fragment, Session: c.session}
	if off >= synced {
		return out, nil
	}
	if err := c.volume.answers(); err != nil {
		return Raw{}, err
	}
	file, err := s.files.acquire(c)
	if err != nil {
		return Raw{}, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	defer s.files.release(c)
	p = p[:min(len(p), int(synced-off))]
	n, err := file.ReadAt(p, int64(off))
	switch {
	case err == io.EOF:
		clear(p[n:]) // the file ends within the last page
		err = nil
	case err != nil && n >= dfs.PageBytes: // the part before a sector that cannot be read
		p, err = p[:n/dfs.PageBytes*dfs.PageBytes], nil
	}
	if err != nil {
		return Raw{}, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	out.Data = p
	return out, nil
}
