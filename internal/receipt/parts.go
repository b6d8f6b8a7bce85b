package receipt

import (
	"dfs"
	"dfs/client/journal"
)

// The kernel sends all parts of a direct append at once. A process can answer a later part, and die before an earlier one.
// The next process has to put that one in front, so the receipts of such parts outlive their replies.

// partsKept bounds these receipts. The kernel has a quarter as many parts under way.
const partsKept = 1024

// KeepAsPart says that the request is such a part.
func (r *Receipt) KeepAsPart() { r.set(fieldPart, 1) }

// retireLocked takes a receipt whose request is answered.
//
// +checklocks:b.mu
func (b *Book) retireLocked(r *Receipt) {
	if r.get(fieldPart) != 0 {
		if b.kept = append(b.kept, r); len(b.kept) <= partsKept {
			return
		}
		r, b.kept = b.kept[0], b.kept[1:]
	}
	(*journal.Entry)(r).Free()
}

// Parts returns the bytes that earlier processes have appended to a file in parts, by request. It comes before the first Begin.
func (b *Book) Parts(file dfs.Ino) map[uint64]int64 {
	lengths := map[uint64]int64{}
	b.eachPart(func(request uint64, r *Receipt) {
		if r.File() == file {
			lengths[request] = int64(r.Result())
		}
	})
	return lengths
}

// PartEndsAt reports whether an earlier process has appended a part with which a file ended at an offset.
func (b *Book) PartEndsAt(file dfs.Ino, end int64) (does bool) {
	b.eachPart(func(_ uint64, r *Receipt) {
		does = does || r.File() == file && int64(r.get(fieldNumber)+r.Result()) == end
	})
	return does
}

func (b *Book) eachPart(fn func(request uint64, r *Receipt)) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for request, r := range b.left {
		if r.get(fieldPart) != 0 && r.Result() > 0 {
			fn(request, r)
		}
	}
}
