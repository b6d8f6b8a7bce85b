// Package code encodes the payload of a record as the k data and m parity fragments of a layout, and
// decodes it. It is pure.
//
// Copies are the case k=1: every fragment is the payload. For k>1 the payload is cut in k pieces of equal
// length, and the last ones are padded with zeros. The parity pieces are those of Reed-Solomon with the
// Vandermonde matrix of klauspost/reedsolomon. That choice is part of the disk format.
package code

import (
	"fmt"
	"sync"

	"github.com/klauspost/reedsolomon"

	"dfs"
)

// Fragment is what one server of the acting set stores of a record.
type Fragment struct {
	Data []byte
	CRCs []uint32 // crc32c of each page of Data
}

// Encode returns the fragments of a record. Copies, and data fragments without padding, share the memory
// of payload. So payload must not change while they are in use.
func Encode(l dfs.Layout, payload []byte) ([]Fragment, error) {
	if !l.Valid() {
		return nil, fmt.Errorf("layout %04x: %w", uint16(l), dfs.EINVAL)
	}
	if len(payload) == 0 || len(payload) > dfs.RecordBytes {
		return nil, fmt.Errorf("record of %d bytes, want 1 to %d: %w", len(payload), dfs.RecordBytes, dfs.EINVAL)
	}
	out := make([]Fragment, l.Width())
	k := l.Data()
	if k == 1 {
		crcs := dfs.PageCRCs(make([]uint32, 0, dfs.Pages(len(payload))), payload)
		for i := range out {
			out[i] = Fragment{Data: payload, CRCs: crcs}
		}
		return out, nil
	}
	shards := cut(l, payload)
	rs, err := codec(l)
	if err != nil {
		return nil, err
	}
	if err := rs.Encode(shards); err != nil {
		return nil, fmt.Errorf("encode %s: %w", l, err)
	}
	for i, s := range shards {
		out[i] = Fragment{Data: s, CRCs: dfs.PageCRCs(make([]uint32, 0, dfs.Pages(len(s))), s)}
	}
	return out, nil
}

// cut returns the k+m shards of a payload. The parity shards are zero.
func cut(l dfs.Layout, payload []byte) [][]byte {
	k, s := l.Data(), l.FragmentLen(len(payload))
	whole := len(payload) / s // data shards without padding
	rest := make([]byte, (l.Width()-whole)*s)
	shards := make([][]byte, l.Width())
	for i := range shards {
		if i < whole {
			shards[i] = payload[i*s : (i+1)*s : (i+1)*s]
			continue
		}
		shards[i], rest = rest[:s:s], rest[s:]
		if i < k && i*s < len(payload) {
			copy(shards[i], payload[i*s:])
		}
	}
	return shards
}

// Rebuild returns fragment want of a record from the others. nil stands for a missing fragment.
func Rebuild(l dfs.Layout, fragments [][]byte, want int) ([]byte, error) {
	if !l.Valid() || len(fragments) != l.Width() || want < 0 || want >= l.Width() {
		return nil, fmt.Errorf("rebuild fragment %d of layout %04x: %w", want, uint16(l), dfs.EINVAL)
	}
	if l.Data() == 1 {
		for _, f := range fragments {
			if f != nil {
				return f, nil
			}
		}
		return nil, fmt.Errorf("no copy can be read: %w", dfs.EIO)
	}
	rs, err := codec(l)
	if err != nil {
		return nil, err
	}
	need := make([]bool, len(fragments))
	need[want] = true
	shards := append(make([][]byte, 0, len(fragments)), fragments...)
	shards[want] = nil
	if err := rs.ReconstructSome(shards, need); err != nil {
		return nil, fmt.Errorf("rebuild %s: %w", l, err)
	}
	return shards[want], nil
}

// codecs keeps one codec for each layout, because it inverts a matrix to make one. It is package state
// without effect.
var codecs sync.Map // dfs.Layout to reedsolomon.Encoder

func codec(l dfs.Layout) (reedsolomon.Encoder, error) {
	if rs, ok := codecs.Load(l); ok {
		return rs.(reedsolomon.Encoder), nil
	}
	// A record has 1 MiB at most: goroutines would cost more than they save.
	rs, err := reedsolomon.New(l.Data(), l.Parity(), reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		return nil, fmt.Errorf("layout %s: %w", l, err)
	}
	codecs.Store(l, rs)
	return rs, nil
}
