package chunk

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"dfs"
	"dfs/chunk/record"
)

// intentsPage limits the intents in one reply, in bytes, roughly.
const intentsPage = 1 << 20

// RecordIntents is the intents of one record of a fragment.
type RecordIntents struct {
	Record    uint32 // where the record begins in the fragment file, bytes
	RecordLen uint32 // payload over all data fragments, bytes
	End       uint32 // where the next record begins
	Intents   []byte // nil: the record has none
}

// IntentList is the intents of a fragment, or a part of them.
type IntentList struct {
	Fragment  uint32
	Session   dfs.SessionID // of the chunk
	End       uint32        // where it was sealed
	Next      uint32        // where the next part begins; 0: this is the last one
	Recovered bool          // End comes from the disk, and not from the appends
	Records   []RecordIntents
}

// Intents lists the intents in the records of a sealed chunk, from an offset on. It skips records that a
// crash tore: of a record that a recovery found, only the header may have reached the disk.
// Errors wrap a dfs.Errno: ENOENT if the chunk is not here, EINVAL if it is not sealed, or EIO.
func (s *Store) Intents(id dfs.ChunkID, from uint32) (IntentList, error) {
	c := s.use(id)
	defer s.done(c)
	if c == nil {
		return IntentList{}, fmt.Errorf("chunk %s: %w", id, dfs.ENOENT)
	}
	c.mu.Lock()
	sealed, durable := c.sealed && !c.deleted, c.sealDurable
	out := IntentList{Fragment: c.fragment, Session: c.session, End: c.end, Recovered: c.recovered >= c.end}
	c.mu.Unlock()
	switch {
	case c.damaged:
		return IntentList{}, fmt.Errorf("chunk %s is damaged here: %w", id, dfs.EIO)
	case !sealed || !durable:
		return IntentList{}, fmt.Errorf("chunk %s is not sealed: %w", id, dfs.EINVAL)
	}
	file, err := s.files.acquire(c)
	if err != nil {
		return IntentList{}, fmt.Errorf("chunk %s: %w", id, verdict(err))
	}
	defer s.files.release(c)
	block := pages.Get().(*[]byte)
	defer pages.Put(block)
	var payload []byte
	bytes := 0
	for off := max(from, dfs.FirstRecord); off < out.End; {
		if bytes >= intentsPage {
			out.Next = off
			break
		}
		h, err := record.ReadHeader(file, off, *block)
		if errors.Is(err, record.ErrFormat) || err == nil && (h.Chunk != id || h.Fragment != c.fragment || h.Session != out.Session) {
			off += dfs.PageBytes
			continue
		}
		if err != nil {
			return IntentList{}, fmt.Errorf("chunk %s: %w", id, verdict(err))
		}
		r := RecordIntents{Record: off, RecordLen: h.RecordLen, End: off + h.Space()}
		if off < c.recovered {
			payload = slices.Grow(payload[:0], int(h.Len))[:h.Len]
			switch _, err := file.ReadAt(payload, int64(off+h.Head())); {
			case err != nil && err != io.EOF:
				if r.End >= out.End { // else whole records follow, and repair mends this one from the other copies
					return IntentList{}, fmt.Errorf("chunk %s: %w", id, verdict(err))
				}
			case err != nil || dfs.CheckPages(0, payload, h.CRCs) != nil:
				off = r.End
				continue
			}
		}
		if len(h.Intents) > 0 {
			r.Intents = append([]byte(nil), h.Intents...)
		}
		out.Records = append(out.Records, r)
		bytes += len(r.Intents) + 16
		off = r.End
	}
	return out, nil
}
