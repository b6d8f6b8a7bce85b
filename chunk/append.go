package chunk

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"dfs"
	"dfs/chunk/record"
	"dfs/internal/disk"
)

// Sizes that decide how a fragment file grows, in bytes. BenchmarkAppend measures them.
const (
	smallBytes = 64 << 10  // records up to this are small: they are copied into one write
	zeroBytes  = 256 << 10 // zeros written ahead of small records, at once
	zeroMin    = 64 << 10  // more zeros are written when fewer are left
	zeroFor    = 32 << 10  // zeros are written ahead of records up to this
	markEvery  = 4 << 20   // the scan mark moves on after so many bytes: a start reads the rest from the disk
)

// zeros is what zeroAhead writes.
var zeros [zeroBytes]byte

// Record is one append.
type Record struct {
	Chunk     dfs.ChunkID
	Fragment  uint32 // the fragment of the chunk that this server has
	Session   dfs.SessionID
	Epoch     dfs.Epoch // of the writer's cluster map
	Offset    uint32    // in the fragment file, bytes: the end of the previous record
	RecordLen uint32    // bytes of payload over all data fragments
	CRCs      []uint32  // of each page of Data
	Data      []byte    // the payload in this fragment
	Intents   []byte    // what the payload is part of, see dfs.Intent; at most dfs.IntentRoom
	Key       uint64    // the writer's, see Store.Key; 0: none

	// Release lends Data to the store, which calls it once when it needs Data no more. Submit then need not wait for the disk.
	// It may be nil.
	Release func()
}

// Append writes a record and waits until it is on disk. It returns the offset of the next record.
// Errors wrap a dfs.Errno:
//   - ESTALE: the chunk is sealed, deleted or of another session;
//   - EINVAL: the record is malformed, or does not begin at the end of the chunk;
//   - ENOSPC or EIO: the disk cannot take it.
func (s *Store) Append(r Record) (end uint32, err error) {
	type result struct {
		end uint32
		err error
	}
	c := make(chan result, 1)
	s.Submit(r, func(end uint32, err error) { c <- result{end, err} })
	got := <-c
	return got.end, got.err
}

// Submit writes a record, and calls done when the record is on disk or has failed. It calls done
// before it returns, or later on another goroutine, where a slow done delays the chunk's next sync.
// The caller submits the records of a chunk in order, and may reuse a record's memory afterwards, unless it has a Release.
// A record that is submitted again is acknowledged when it is on disk.
func (s *Store) Submit(r Record, done func(end uint32, err error)) {
	if loop := s.submit(r, done); loop != nil {
		// A goroutine that is started just before the caller waits for its next
		// message runs on the same processor at once: no thread has to be woken.
		go loop()
	}
}

// Carry is Submit for a caller that has nothing else to do. If no sync is running, the caller syncs
// the chunk itself, so that no other goroutine has to be woken.
func (s *Store) Carry(r Record, done func(end uint32, err error)) {
	if loop := s.submit(r, done); loop != nil {
		loop()
	}
}

// submit writes a record. If a sync has to follow, it returns the function that runs it.
func (s *Store) submit(r Record, done func(end uint32, err error)) (loop func()) {
	defer func() {
		if r.Release != nil { // the backlog has not taken it
			r.Release()
		}
	}()
	if err := check(r); err != nil {
		done(0, err)
		return nil
	}
	c, err := s.obtain(r)
	defer s.done(c)
	if err == nil {
		err = c.volume.answers()
	}
	if err != nil {
		done(0, err)
		return nil
	}
	c.writeMu.Lock()
	end, state, err := s.put(c, &r, done)
	if state == written {
		loop = s.enqueue(c, waiter{end: end, done: done})
	}
	c.writeMu.Unlock()
	if state == ended {
		done(end, err)
	}
	return loop
}

// check refuses a record that no state of the chunk could accept.
func check(r Record) error {
	l := r.Chunk.Layout()
	switch {
	case !l.Valid():
		return fmt.Errorf("chunk %s has an unknown layout: %w", r.Chunk, dfs.EINVAL)
	case int64(r.Fragment) >= int64(l.Width()):
		return fmt.Errorf("fragment %d of %s: %w", r.Fragment, l, dfs.EINVAL)
	case r.RecordLen == 0 || r.RecordLen > dfs.RecordBytes || len(r.Data) != l.FragmentLen(int(r.RecordLen)):
		return fmt.Errorf("%d bytes for a record of %d bytes in %s: %w", len(r.Data), r.RecordLen, l, dfs.EINVAL)
	case r.Offset < dfs.FirstRecord || r.Offset%dfs.PageBytes != 0:
		return fmt.Errorf("no record begins at %d: %w", r.Offset, dfs.EINVAL)
	case int64(r.Offset)+int64(dfs.RecordSpace(len(r.Data))) > dfs.ChunkBytes:
		return fmt.Errorf("record of %d bytes at %d goes beyond the end of a chunk: %w", len(r.Data), r.Offset, dfs.EINVAL)
	case len(r.Intents) > dfs.IntentRoom(len(r.Data)):
		return fmt.Errorf("%d bytes of intents in a record of %d bytes: %w", len(r.Intents), r.RecordLen, dfs.EINVAL)
	case len(r.CRCs) != dfs.Pages(len(r.Data)):
		return fmt.Errorf("%d checksums for %d bytes: %w", len(r.CRCs), len(r.Data), dfs.EINVAL)
	}
	if err := dfs.CheckPages(0, r.Data, r.CRCs); err != nil {
		return fmt.Errorf("record arrived damaged: %w", err)
	}
	return nil
}

// obtain returns the fragment of a record as use does. For the first record it makes the fragment.
func (s *Store) obtain(r Record) (*fragment, error) {
	for {
		if c := s.use(r.Chunk); c != nil {
			return c, nil
		}
		if c, err := s.begin(r); c != nil || err != nil {
			return c, err
		}
	}
}

// begin makes the fragment of a first record. It returns nil if another request has made it meanwhile.
func (s *Store) begin(r Record) (*fragment, error) {
	if r.Offset != dfs.FirstRecord {
		return nil, fmt.Errorf("chunk %s is not here, so no record begins at %d: %w", r.Chunk, r.Offset, dfs.EINVAL)
	}
	v, err := s.spread.choose(s.volumes)
	if err != nil {
		return nil, err
	}
	if err := v.take(dfs.PageBytes); err != nil {
		return nil, err
	}
	c := &fragment{
		id: r.Chunk, fragment: r.Fragment, session: r.Session, volume: v,
		end: dfs.FirstRecord, synced: dfs.FirstRecord, zeroed: dfs.FirstRecord,
	}
	c.users.Store(1)
	// Another append finds the fragment in the map at once, and waits for writeMu until it has a file.
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	s.mu.Lock()
	if _, shelved := s.shelf[r.Chunk]; shelved || s.fragments[r.Chunk] != nil || s.closed {
		closed := s.closed
		s.mu.Unlock()
		if closed {
			return nil, verdict(ErrClosed)
		}
		return nil, nil
	}
	s.keepLocked(c)
	s.noteAddedLocked(c.id)
	s.mu.Unlock()
	if err := s.create(c); err != nil {
		v.appendFailed(err)
		c.closed = true
		s.mu.Lock()
		delete(s.fragments, r.Chunk)
		s.mu.Unlock()
		return nil, fmt.Errorf("make chunk %s: %w", r.Chunk, verdict(err))
	}
	return c, nil
}

// progress is how far put has brought a record.
type progress int

const (
	ended     progress = iota // it is on disk, or has failed
	written                   // a sync has to follow
	postponed                 // the backlog has it, and sees to the answer
)

// put adds a record to its fragment.
//
// +checklocks:c.writeMu
func (s *Store) put(c *fragment, r *Record, done func(uint32, error)) (end uint32, state progress, err error) {
	at, err := s.admit(c, *r)
	if err != nil {
		return 0, ended, err
	}
	h := record.Header{
		Chunk: r.Chunk, Session: r.Session, Offset: r.Offset, Fragment: r.Fragment,
		RecordLen: r.RecordLen, Len: uint32(len(r.Data)), Epoch: r.Epoch, CRCs: r.CRCs, Intents: r.Intents,
	}
	end = r.Offset + h.Space()
	file, err := s.files.acquire(c)
	if err != nil {
		return 0, ended, fmt.Errorf("chunk %s: %w", c.id, verdict(err))
	}
	defer s.files.release(c)
	if r.Offset < at {
		state, err := c.duplicate(file, h)
		return end, state, err
	}
	if err := c.volume.take(int64(h.Space())); err != nil {
		return 0, ended, err
	}
	c.key.CompareAndSwap(0, r.Key) // before the backlog can answer
	c.small = h.Space() <= zeroFor
	if isFull(h) {
		s.spread.stream(c, end+h.Space() <= dfs.ChunkBytes)
	}
	if state = written; s.postpone(c, h, r, done) {
		state = postponed
	} else if err := c.writeNow(file, h, r.Data); err != nil {
		// The end stays where it is, so that a part of the record that was written does not count.
		c.volume.appendFailed(err)
		return 0, ended, fmt.Errorf("write chunk %s: %w", c.id, verdict(err))
	}
	c.volume.refusals.succeeded()
	s.stats.appends.Add(1)
	s.stats.appendedBytes.Add(uint64(len(r.Data)))
	c.zeroed = max(c.zeroed, end)
	c.mu.Lock()
	c.end = end
	c.mu.Unlock()
	return end, state, nil
}

// writeNow writes the next record behind the backlog.
//
// +checklocks:c.writeMu
func (c *fragment) writeNow(file disk.File, h record.Header, data []byte) error {
	c.backlog.await()
	if err := c.failure(); err != nil {
		return err
	}
	if err := c.markSynced(file, markEvery); err != nil {
		return err
	}
	return c.write(file, h, data)
}

// admit refuses a record that does not fit the fragment's state. It returns the fragment's end.
//
// +checklocks:c.writeMu
func (s *Store) admit(c *fragment, r Record) (end uint32, err error) {
	if c.closed {
		return 0, verdict(ErrClosed)
	}
	if c.volume.broken.Load() {
		return 0, fmt.Errorf("data folder %s was given up: %w", c.volume.dir, dfs.EIO)
	}
	if c.damaged {
		return 0, fmt.Errorf("chunk %s is damaged here: %w", c.id, dfs.EIO)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.deleted:
		return 0, fmt.Errorf("chunk %s was deleted: %w", c.id, dfs.ESTALE)
	case c.sealed:
		return 0, fmt.Errorf("chunk %s is sealed: %w", c.id, dfs.ESTALE)
	case c.session != r.Session:
		return 0, fmt.Errorf("chunk %s is of session %s, not of %s: %w", c.id, c.session, r.Session, dfs.ESTALE)
	case c.fragment != r.Fragment:
		return 0, fmt.Errorf("this server has fragment %d of chunk %s, not %d: %w", c.fragment, c.id, r.Fragment, dfs.EINVAL)
	case c.failed != nil:
		return 0, fmt.Errorf("chunk %s has failed: %w", c.id, verdict(c.failed))
	case r.Offset > c.end:
		return 0, fmt.Errorf("chunk %s ends at %d, not at %d: %w", c.id, c.end, r.Offset, dfs.EINVAL)
	}
	return c.end, nil
}

// duplicate handles a record that begins before the end. If the file has the same record, the client
// has sent it again because the reply was lost.
//
// +checklocks:c.writeMu
func (c *fragment) duplicate(file disk.File, h record.Header) (progress, error) {
	c.backlog.await()
	block := pages.Get().(*[]byte)
	defer pages.Put(block)
	old, err := record.ReadHeader(file, h.Offset, *block)
	if err != nil || old.Session != h.Session || old.RecordLen != h.RecordLen || !slices.Equal(old.CRCs, h.CRCs) {
		return ended, fmt.Errorf("chunk %s has another record at %d: %w", c.id, h.Offset, dfs.EINVAL)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.Offset+h.Space() > c.synced {
		return written, nil
	}
	return ended, nil
}

// pages recycles buffers of one page. buffers recycles those of a small record with its header.
var (
	pages   = sync.Pool{New: func() any { b := make([]byte, dfs.PageBytes); return &b }}
	buffers = sync.Pool{New: func() any { b := make([]byte, smallBytes); return &b }}
)

// write writes a record at its offset. It puts a small record together first: the kernel then gets one
// write of whole pages, and reads nothing. It writes the payload of a large record from where it lies.
// The rest of the last page keeps its zeros or its hole.
//
// +checklocks:c.writeMu
func (c *fragment) write(file disk.File, h record.Header, data []byte) error {
	space, head := h.Space(), h.Head()
	if space <= smallBytes {
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		b := (*buf)[:space]
		clear(b[:head])
		clear(b[int(head)+copy(b[head:], data):])
		h.Encode(b)
		_, err := file.WriteAt(b, int64(h.Offset))
		return err
	}
	block := headPage(h)
	defer pages.Put(block)
	if began := time.Now(); isFull(h) && c.volume.direct.pay(began) {
		err := file.WriteDirect(int64(h.Offset), inPages(nil, *block, data)...)
		c.volume.direct.note(began, time.Now())
		return err
	}
	if _, err := file.WriteAt(*block, int64(h.Offset)); err != nil {
		return err
	}
	_, err := file.WriteAt(data, int64(h.Offset+head))
	return err
}

// headPage returns the head of a large record, which is one page. It is from pages.
func headPage(h record.Header) *[]byte {
	block := pages.Get().(*[]byte)
	clear(*block)
	h.Encode(*block)
	return block
}

// zeroAhead writes zeros where the next small records will be, while no append waits. The sync of such
// a record then changes no metadata of the file. So the file system does not commit its journal, which
// halves the time of a small append. It reports whether there is something to sync.
func (s *Store) zeroAhead(c *fragment, file disk.File) bool {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.mu.Lock()
	end, idle := c.end, len(c.waiting) == 0 && !c.sealed && !c.deleted && c.failed == nil
	c.mu.Unlock()
	if !idle || c.closed || !c.small || c.zeroed >= end+zeroMin || c.zeroed >= dfs.ChunkBytes {
		return false
	}
	n := min(zeroBytes, dfs.ChunkBytes-c.zeroed)
	if c.volume.spare() < int64(n) {
		return false
	}
	if _, err := file.WriteAt(zeros[:n], int64(c.zeroed)); err != nil {
		return false // the append that needs the space reports the error
	}
	c.zeroed += n
	return true
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
