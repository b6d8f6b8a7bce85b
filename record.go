package dfs

import (
	"fmt"
	"hash/crc32"
)

// A fragment file is a header block, then records one after the other. Clients and chunk servers agree here on the
// space of a record, and on its checksums.
const (
	FirstRecord       = PageBytes // offset of the first record in a fragment file
	RecordHeaderBytes = 64        // of a record, before the checksums of its pages
	PageCRCBytes      = 4         // one checksum
)

// RecordHead returns how many bytes header and checksums take before the payload of a record. It is rounded up to
// whole pages, unless they fit in one page with the payload.
func RecordHead(payload int) int {
	head := RecordHeaderBytes + PageCRCBytes*Pages(payload)
	if head+payload <= PageBytes {
		return head
	}
	return roundUp(head)
}

// RecordSpace returns how many bytes a record takes in a fragment file, given the length of its payload there.
func RecordSpace(payload int) int { return roundUp(RecordHead(payload) + payload) }

// IntentRoom returns how many bytes of intents fit in a record with such a payload. They use the end of its first page.
func IntentRoom(payload int) int {
	head := RecordHeaderBytes + PageCRCBytes*Pages(payload)
	if head+payload <= PageBytes {
		return PageBytes - head - payload
	}
	return max(0, PageBytes-head)
}

// Pages is how many pages, and so checksums, a payload has.
func Pages(payload int) int { return (payload + PageBytes - 1) / PageBytes }

func roundUp(n int) int { return (n + PageBytes - 1) &^ (PageBytes - 1) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// CRC is the crc32c of p.
func CRC(p []byte) uint32 { return crc32.Checksum(p, castagnoli) }

// PageCRCs appends the crc32c of each page of p to crcs; the last may be short.
func PageCRCs(crcs []uint32, p []byte) []uint32 {
	for len(p) > PageBytes {
		crcs = append(crcs, CRC(p[:PageBytes]))
		p = p[PageBytes:]
	}
	if len(p) > 0 {
		crcs = append(crcs, CRC(p))
	}
	return crcs
}

// CheckPages compares data with the checksums of its pages. off is where data
// begins in the payload, a multiple of PageBytes, for the message only. The
// error is EIO: the bytes were damaged on the way or on a disk.
func CheckPages(off uint32, data []byte, crcs []uint32) error {
	if len(crcs) != Pages(len(data)) {
		return fmt.Errorf("%d checksums for %d bytes: %w", len(crcs), len(data), EIO)
	}
	for i, want := range crcs {
		from := i * PageBytes
		if got := CRC(data[from:min(from+PageBytes, len(data))]); got != want {
			return fmt.Errorf("page at %d has checksum %08x, not %08x: %w", int(off)+from, got, want, EIO)
		}
	}
	return nil
}
