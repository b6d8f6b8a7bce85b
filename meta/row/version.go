package row

import (
	"encoding/binary"
	"fmt"

	"dfs"
	"dfs/object"
)

// VersionMarks is what versioning adds to the row of an inode.
type VersionMarks struct {
	Bucket dfs.Ino // of a folder or an old version: the folder of its bucket

	Key      string           // of an old version
	ID       object.VersionID // of a file; 0: it follows from the inode
	Lock     object.Lock
	LockedAt int64 // the second in which its retention began

	Rule *VersionRule // of a bucket's folder, once all folders below have their marks. Nothing changes it in place
}

// VersionRule is how a bucket keeps versions.
type VersionRule struct {
	object.Versioning
	First, Last dfs.Time // changes of the status
	Served      bool     // a bucket names the folder
}

func bit(is bool) byte {
	if is {
		return 1
	}
	return 0
}

func (m *VersionMarks) encode(b []byte) []byte {
	b = binary.AppendUvarint(AppendString(binary.AppendUvarint(b, uint64(m.Bucket)), m.Key), uint64(m.ID))
	b = binary.AppendVarint(binary.AppendVarint(append(b, byte(m.Lock.Mode), bit(m.Lock.Hold)|bit(m.Lock.HoldOff)<<1), m.Lock.Until), m.LockedAt)
	r := m.Rule
	if r == nil {
		return append(b, 0)
	}
	b = binary.AppendUvarint(binary.AppendUvarint(append(b, byte(r.Status), bit(r.Locks)|bit(r.Served)<<1, byte(r.Mode)), uint64(r.Days)), uint64(r.Years))
	return AppendTime(AppendTime(b, r.First), r.Last)
}

func (m *VersionMarks) read(d *decoder) {
	m.Bucket, m.Key, m.ID = dfs.Ino(d.Uvarint()), d.String(object.KeyMax), object.VersionID(d.Uvarint())
	mode, hold := d.Byte(), d.Byte()
	m.Lock, m.LockedAt = object.Lock{Mode: object.Mode(mode), Hold: hold&1 != 0, HoldOff: hold&2 != 0, Until: d.Varint()}, d.Varint()
	if status := object.Status(d.Byte()); status != 0 {
		bits := d.Byte()
		v := object.Versioning{Status: status, Locks: bits&1 != 0, Mode: object.Mode(d.Byte()), Days: uint16(d.Uvarint()), Years: uint16(d.Uvarint())}
		m.Rule = &VersionRule{v, d.Time(), d.Time(), bits&2 != 0}
	}
}

// IsOldVersion reports whether a row of KindVersion keeps the inode. It has no name then, and is no orphan.
func (in *Inode) IsOldVersion() bool { return in.S3.Versions.Key != "" }

// OldVersion is a delete marker, or a version that is not the current one.
type OldVersion struct {
	Key    string
	Number uint64 // newer versions of the key have higher ones

	ID   object.VersionID
	Ino  dfs.Ino // 0: a delete marker
	Time int64   // the second in which it got this row
	UID  uint32  // of the file, or of the version below a marker, or of its maker
	Gate dfs.Ino // the deepest folder of the key that kept some users out; 0: none

	Marker  dfs.Ino // of a delete marker: an empty file, by which it counts for quotas
	Nanos   uint32  // within Time
	Folders string  // mode, owner and group of each folder of the key, the deepest first
}

// VersionKey returns a key of KindVersion or KindVersionID.
func VersionKey(kind byte, bucket dfs.Ino, key string, n uint64) []byte {
	return binary.BigEndian.AppendUint64(append(append(AppendKey1(make([]byte, 0, 18+len(key)), kind, uint64(bucket)), key...), 0), n)
}

// Encode appends the stored value to b.
func (o *OldVersion) Encode(b []byte) []byte {
	b = append(b, Version)
	for _, n := range [...]uint64{uint64(o.ID), uint64(o.Ino), uint64(o.Time), uint64(o.UID), uint64(o.Gate), uint64(o.Marker), uint64(o.Nanos)} {
		b = binary.AppendUvarint(b, n)
	}
	return AppendString(b, o.Folders)
}

// DecodeOldVersion reads a row of KindVersion.
func DecodeOldVersion(k, b []byte) (*OldVersion, error) {
	if len(k) < 18 {
		return nil, fmt.Errorf("meta: key %x is too short", k)
	}
	d := Decode("version", b)
	o := &OldVersion{
		Key: string(k[9 : len(k)-9]), Number: ^binary.BigEndian.Uint64(k[len(k)-8:]),
		ID: object.VersionID(d.Uvarint()), Ino: dfs.Ino(d.Uvarint()), Time: int64(d.Uvarint()), UID: d.Uvarint32(), Gate: dfs.Ino(d.Uvarint()),
		Marker: dfs.Ino(d.Uvarint()), Nanos: d.Uvarint32(), Folders: d.String(16 * object.KeyMax),
	}
	return o, d.Done()
}
