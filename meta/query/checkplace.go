package query

import (
	"encoding/binary"
	"errors"

	"dfs"
	"dfs/meta/row"
)

// stage says what the next part of a check does.
type stage byte

const (
	stageFirst stage = iota
	stageInodes
	stageRest // the rows that belong to no inode
	stageDone
)

// Done reports whether the check has had its last part.
func (k *Checking) Done() bool { return k.stage == stageDone }

// Place returns how far the check is. Any master can continue there.
func (k *Checking) Place() []byte {
	b := binary.AppendUvarint(binary.AppendUvarint([]byte{row.Version, byte(k.stage)}, k.Inodes), uint64(k.from))
	for _, n := range k.doubts {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// CheckingAt is the opposite of Place. The empty place is the beginning.
func CheckingAt(place []byte) (Checking, error) {
	if len(place) == 0 {
		return Checking{}, nil
	}
	d := row.Decode("place", place)
	k := Checking{stage: stage(d.Byte()), Inodes: d.Uvarint(), from: dfs.Ino(d.Uvarint())}
	for len(d.Left) > 0 {
		k.doubts = append(k.doubts, d.Uvarint())
	}
	if k.stage > stageDone {
		d.Fail(errors.New("unknown stage"))
	}
	return k, d.Done()
}
