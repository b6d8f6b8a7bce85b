package data

import "dfs/client/journal"

// Stored is bytes that a program has stored in a mapping under a shared lease. The kernel sends
// whole pages, and the program has changed the bytes in which data and base differ. The client
// keeps them at once, because a recall may wait for that. It writes them when it has the exclusive
// lease. Until then it lays them over what programs read.
type Stored struct {
	Off  int64
	Data []byte
	Base []byte // the bytes of the file; nil: the program has changed all of data

	Found uint64         // see inode.checkStore; a store with a base needs no check
	Entry *journal.Entry // has data and base; may be nil
}

// storedGap is how many equal bytes may lie between two changed ones of one piece.
const storedGap = 512

// Lay puts the changed bytes over p, which is at off.
func (s *Stored) Lay(p []byte, off int64) {
	from, to := max(off, s.Off), min(off+int64(len(p)), s.Off+int64(len(s.Data)))
	if from >= to {
		return
	}
	p, data := p[from-off:to-off], s.Data[from-s.Off:to-s.Off]
	if s.Base == nil {
		copy(p, data)
		return
	}
	base := s.Base[from-s.Off : to-s.Off]
	for i, b := range data {
		if b != base[i] {
			p[i] = b
		}
	}
}

// Differences lists where p differs from base, in pieces without long gaps.
func Differences(p, base []byte) (out []Gap) {
	for i := range p {
		if p[i] == base[i] {
			continue
		}
		if k := len(out) - 1; k >= 0 && i-out[k].To < storedGap {
			out[k].To = i + 1
		} else {
			out = append(out, Gap{i, i + 1})
		}
	}
	return out
}
