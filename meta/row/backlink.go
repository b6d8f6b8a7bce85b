package row

import (
	"encoding/binary"
	"errors"
	"slices"

	"dfs/object"

	"dfs"
)

// Backlink leads from an inode to a row of KindDentry that has one of its names. It is a hint: a reader checks it against that row.
type Backlink struct {
	Folder dfs.Ino
	Hash   uint64
}

// BacklinksMax is up to how many hard links an inode knows. Its row has room for one more, since a rename adds the new name first.
const BacklinksMax = object.LinksMax

// AddBacklink notes a name, if there is room.
func (in *Inode) AddBacklink(p Backlink) {
	if len(in.Backlinks) <= BacklinksMax && !slices.Contains(in.Backlinks, p) {
		in.Backlinks = append(slices.Clip(in.Backlinks), p)
	}
}

// DropBacklink forgets a name.
func (in *Inode) DropBacklink(p Backlink) {
	if i := slices.Index(in.Backlinks, p); i >= 0 {
		in.Backlinks = slices.Concat(in.Backlinks[:i], in.Backlinks[i+1:])
	}
}

// LacksBacklink reports whether an inode should know one of its names, and does not.
func (in *Inode) LacksBacklink(p Backlink) bool {
	return (in.IsDir() || in.Nlink <= BacklinksMax) && len(in.Backlinks) <= BacklinksMax && !slices.Contains(in.Backlinks, p)
}

// appendBacklinks encodes backlinks. The lowest bit of the first number says that another one follows.
func appendBacklinks(b []byte, backlinks []Backlink) []byte {
	for i, p := range backlinks {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(p.Folder)<<1|uint64(min(len(backlinks)-1-i, 1))), p.Hash)
	}
	return b
}

func readBacklinks(d *decoder, backlinks []Backlink) []Backlink {
	for more := true; more; {
		if len(backlinks) > BacklinksMax {
			d.Fail(errors.New("too many backlinks"))
			break
		}
		n := d.Uvarint()
		backlinks, more = append(backlinks, Backlink{dfs.Ino(n >> 1), d.Uvarint()}), n&1 != 0
	}
	return backlinks
}

// A new name leaves no old row. So that a delta need not read all of a large folder, each span of its hashes has a mark with the
// last snapshot before a name was added there. Folders share marks, which bounds their number, and only costs reads.
const (
	LargeFolder = 4096 // names
	Spans       = 1024
	SpanHashes  = 1 << (63 - SlotBits) / Spans
)

// SpanMark returns the key of the entry that marks a backlink's span.
func SpanMark(p Backlink) uint64 {
	const golden = 0x9e3779b97f4a7c15 // spreads numbers that differ by a power of two
	return uint64(p.Folder)*golden>>54*Spans + p.Hash/SpanHashes
}
