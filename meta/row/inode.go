package row

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
	"dfs/object"
)

// BodyOf returns the number under which the inode's extents are kept.
func (in *Inode) BodyOf() uint64 {
	if in.Body != 0 {
		return uint64(in.Body)
	}
	return uint64(in.Ino)
}

// A folder that a restore makes anew is the heir of the old one. Its users take both for the same folder. So the
// permissions and the place of an heir close the old versions of a removed folder, as its own would.

// Descent says which folders an heir continues.
type Descent struct {
	Source dfs.Ino // the folder that it is a copy of
	First  dfs.Ino // the folder at the beginning of all such copies
}

// Family returns the number that a folder shares with all its heirs.
func (in *Inode) Family() dfs.Ino { return cmp.Or(in.Descent.First, in.Ino) }

// HeirKey returns the key that marks the folder as a restored copy of another.
func (in *Inode) HeirKey() []byte {
	return SubvolumeKey(TableHeir, uint64(in.Family()), uint64(in.Ino))
}

// Prefixes returns the first bytes of the keys of an inode's rows, without its entries.
func (in *Inode) Prefixes() [3][9]byte {
	return [...][9]byte{[9]byte(Key1(KindInode, uint64(in.Ino))), [9]byte(Key1(KindXattr, uint64(in.Ino))), [9]byte(Key1(KindExtent, in.BodyOf()))}
}

// OwnsRow reports whether a key is of one of the inode's rows.
func (in *Inode) OwnsRow(k []byte) bool {
	if k[0] == KindExtent {
		return in.BodyOf() == Number(k, 0)
	}
	return uint64(in.Ino) == Number(k, 0)
}

// objectMarks is what S3 adds to the row of an inode.
type objectMarks struct {
	Digest  object.Digest // a folder has one if a client has put its key
	Long    string        // the part of a key, if that is too long for a name
	Implied bool          // a folder that goes with its last key
	Kept    bool          // a mount has made this folder or changed its rights, so it does not go with its last key
	Spent   bool          // an empty folder that is no key, because S3 has removed its last one
	Uploads bool          // the folder of a bucket's uploads, or one in it
	Aside   bool          // a folder that has had an object under an escaped name, because a folder had the usual one
	Outdone bool          // such an object, after a mount has put a file under the usual name
	Ordered uint64        // of a folder: the order index has all names with lower hashes

	DigestRow bool    // a copy, whose digest is in the row of object.DigestXattr
	HashedIn  dfs.Ino // the folder in which a copy has a hashed name, while it lacks object.LongXattr

	Versions  VersionMarks
	Versioned bool // a file that may have a name in a bucket with versions
}

// Copied returns the marks of a clone or a restored inode.
func (m objectMarks) Copied() objectMarks {
	m.Ordered, m.HashedIn, m.Versions, m.Versioned = 0, 0, VersionMarks{}, false
	return m
}

const (
	markImplied = 1 << iota
	markUploads
	markKept
	markAside
	markOutdone
	markDigestRow
	markHashedIn
	markSpent
	markVersions
	markVersioned
	markEnd
)

func (m *objectMarks) encode(b []byte) []byte {
	var bits uint64
	if m.Versions != (VersionMarks{}) {
		bits |= markVersions
	}
	if m.Versioned {
		bits |= markVersioned
	}
	if m.Spent {
		bits |= markSpent
	}
	if m.Implied {
		bits |= markImplied
	}
	if m.Uploads {
		bits |= markUploads
	}
	if m.Kept {
		bits |= markKept
	}
	if m.Aside {
		bits |= markAside
	}
	if m.Outdone {
		bits |= markOutdone
	}
	if m.DigestRow {
		bits |= markDigestRow
	}
	if m.HashedIn != 0 {
		bits |= markHashedIn
	}
	if b = binary.AppendUvarint(binary.AppendUvarint(b, bits), m.Ordered); m.HashedIn != 0 {
		b = binary.AppendUvarint(b, uint64(m.HashedIn))
	}
	if bits&markVersions != 0 {
		b = m.Versions.encode(b)
	}
	return AppendString(AppendString(AppendString(b, m.Digest.ETag), m.Digest.Checksum), m.Long)
}

func (m *objectMarks) read(d *decoder) {
	bits := d.Uvarint()
	m.Spent, m.Versioned = bits&markSpent != 0, bits&markVersioned != 0
	m.Implied, m.Uploads, m.Ordered = bits&markImplied != 0, bits&markUploads != 0, d.Uvarint()
	if m.DigestRow = bits&markDigestRow != 0; bits&markHashedIn != 0 {
		m.HashedIn = dfs.Ino(d.Uvarint())
	}
	if bits&markVersions != 0 {
		m.Versions.read(d)
	}
	m.Digest, m.Long = object.Digest{ETag: d.String(object.DigestMax), Checksum: d.String(object.DigestMax)}, d.String(object.UploadKeyMax)
	m.Aside, m.Outdone = bits&markAside != 0, bits&markOutdone != 0
	if m.Kept = bits&markKept != 0; bits >= markEnd || *m == (objectMarks{}) {
		d.Fail(errors.New("impossible marks of an object"))
	}
}

// KeepFolder is for a change of rights or attributes, which would be lost if S3 removed the folder and made it again.
func (in *Inode) KeepFolder() {
	if in.S3 != (objectMarks{}) && in.IsDir() && !in.S3.Uploads {
		in.S3.Kept = true
	}
}

// MarkFlags follow from the marks, so no row has them.
const MarkFlags = dfs.FlagObject | dfs.FlagAside | dfs.FlagVersioned

func (m *objectMarks) flags() (flags uint32) {
	if m.Digest.ETag != "" || m.Long != "" || m.Outdone {
		flags = dfs.FlagObject
	}
	if m.Aside || m.Outdone || m.Versions.Bucket != 0 && m.Versions.Key == "" { // so mounts leave the names of these folders to the leader
		flags |= dfs.FlagAside
	}
	if m.Versioned {
		flags |= dfs.FlagVersioned
	}
	return flags
}

// StandsFor reports whether an inode under a name is a part of a key. The inode may be nil.
func (in *Inode) StandsFor(name, part string) bool {
	if in == nil {
		return false
	}
	own, ok := object.PartOf(name, in.Type(), in.S3.Long)
	return ok && own == part
}

// InheritKey comes before a file replaces another one. A hashed name keeps its key, as when an editor saves the object.
func (in *Inode) InheritKey(from *Inode, name string) {
	if object.IsHashed(name) && in.IsFile() && in.S3.Long == "" && from.StandsFor(name, from.S3.Long) {
		in.S3.Long, in.S3.HashedIn = from.S3.Long, 0
	}
}

// Mark returns the value of an attribute that the inode itself has; else it is empty.
func (in *Inode) Mark(name string) string {
	switch {
	case name == object.DigestXattr:
		return in.S3.Digest.For(&in.Attr)
	case name == object.LongXattr:
		return in.S3.Long
	case name == object.ReplacedXattr && in.S3.Outdone:
		return "1"
	}
	return ""
}

// Charge returns what the inode counts for in quotas.
func (in *Inode) Charge() Charge {
	if in.Trashed != 0 && !in.Held || in.Expired {
		return Charge{}
	}
	return Charge{in.Account(), dfs.Use{Bytes: int64(in.Alloc), Files: 1}}
}

// Inode is the row of an inode.
type Inode struct {
	dfs.Attr
	Parent dfs.Ino // of a folder: the inode of ".."; of the root: the root; with dfs.FlagTmpfile: the folder of its creation, or 0
	Body   dfs.Ino // its extents are kept under this number; 0: under its own
	Target string  // of a symlink
	Writer Writer  // the session whose intents continue the file as it is

	LastIn    uint64  // of an inode without a name: no later snapshot contains it
	Trashed   dfs.Ino // the folder whose trash has it; 0: none
	Expired   bool    // the trash has given it up. It counts for no quota, because other files may have its room by now
	Held      bool    // it is in the trash, and counts for quotas because a program may have it open
	Hides     bool    // a folder that closes a removed one below it; see markHiding
	Descent   Descent // of a folder that a restore has made
	Original  Content // of a file that a restore has made, until its bytes change
	MovedAt   int64   // the second from which an object, or the files of a renamed folder, have had their keys
	S3        objectMarks
	Backlinks []Backlink

	WroteAfter int64 // seconds from the birth of a file to its last write; see SettleWritten

	Dirty   bool
	InPlace bool   // the change is nothing that a snapshot has to keep
	SameID  bool   // the name that the command adds shares the id of its version
	Edited  bool   // the command has ended its digest
	Touched bool   // the command has changed what programs see of it, beside the entries of a folder
	Wrote   bool   // it has changed its bytes or its size
	Charged Charge // what quotas have counted of it
}

// Writer is a session, with the last piece that it has put into a file; see dfs.Intent.
type Writer struct {
	Session dfs.SessionID
	Seq     uint64
}

const (
	inodeMtime = 1 << iota // mtime differs from ctime
	inodeAtime             // atime differs from ctime
	inodeBtime             // btime differs from ctime
	inodeRdev              // the other fields: not zero
	inodeFlags
	inodeParent
	inodeBody
	inodeXattrs
	inodeTarget
	inodeWriter
	inodeSubvolume
	inodeLastIn
	inodeTrashed
	inodeExpired
	inodeWritten // a file has changed since its bytes did
	inodeHeld
	inodeHides
	inodeDescent
	inodeObject
	inodeBacklinks
	inodeMovedAt
	inodeWroteAfter
	inodeOriginal
	inodeEnd
)

// Encode appends the stored value to b.
func (in *Inode) Encode(b []byte) []byte {
	var has uint64
	set := func(bit uint64, yes bool) {
		if yes {
			has |= bit
		}
	}
	set(inodeMtime, in.Mtime != in.Ctime)
	set(inodeAtime, in.Atime != in.Ctime)
	set(inodeBtime, in.Btime != in.Ctime)
	set(inodeRdev, in.Rdev != 0)
	set(inodeFlags, in.Flags&^MarkFlags != 0)
	set(inodeParent, in.Parent != 0)
	set(inodeBody, in.Body != 0)
	set(inodeXattrs, in.XattrBytes != 0)
	set(inodeTarget, in.Target != "")
	set(inodeWriter, in.Writer != (Writer{}))
	set(inodeSubvolume, in.Area != 0)
	set(inodeLastIn, in.LastIn != 0)
	set(inodeTrashed, in.Trashed != 0)
	set(inodeExpired, in.Expired)
	set(inodeHeld, in.Held)
	set(inodeHides, in.Hides)
	set(inodeDescent, in.Descent != Descent{})
	set(inodeMovedAt, in.MovedAt != 0)
	set(inodeWroteAfter, in.WroteAfter != 0)
	set(inodeOriginal, in.Original != Content{})
	set(inodeObject, in.S3 != objectMarks{})
	set(inodeBacklinks, len(in.Backlinks) > 0)
	set(inodeWritten, in.Written != 0 && in.Written != in.Change)

	b = append(b, Version)
	for _, v := range [...]uint64{has, uint64(in.Mode), uint64(in.Nlink), uint64(in.UID), uint64(in.GID),
		uint64(in.Layout), in.Size, in.Alloc, in.Change} {
		b = binary.AppendUvarint(b, v)
	}
	b = AppendTime(b, in.Ctime)
	if has&inodeMtime != 0 {
		b = AppendTime(b, in.Mtime)
	}
	if has&inodeAtime != 0 {
		b = AppendTime(b, in.Atime)
	}
	if has&inodeBtime != 0 {
		b = AppendTime(b, in.Btime)
	}
	if has&inodeRdev != 0 {
		b = binary.AppendUvarint(b, uint64(in.Rdev))
	}
	if has&inodeFlags != 0 {
		b = binary.AppendUvarint(b, uint64(in.Flags&^MarkFlags))
	}
	if has&inodeParent != 0 {
		b = binary.AppendUvarint(b, uint64(in.Parent))
	}
	if has&inodeBody != 0 {
		b = binary.AppendUvarint(b, uint64(in.Body))
	}
	if has&inodeXattrs != 0 {
		b = binary.AppendUvarint(b, uint64(in.XattrBytes))
	}
	if has&inodeTarget != 0 {
		b = AppendString(b, in.Target)
	}
	if has&inodeWriter != 0 {
		b = binary.AppendUvarint(b, uint64(in.Writer.Session))
		b = binary.AppendUvarint(b, in.Writer.Seq)
	}
	if has&inodeSubvolume != 0 {
		b = binary.AppendUvarint(b, uint64(in.Area))
	}
	if has&inodeLastIn != 0 {
		b = binary.AppendUvarint(b, in.LastIn)
	}
	if has&inodeTrashed != 0 {
		b = binary.AppendUvarint(b, uint64(in.Trashed))
	}
	if has&inodeWritten != 0 {
		b = binary.AppendUvarint(b, in.Change-in.Written)
	}
	if has&inodeDescent != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(in.Descent.Source)), uint64(in.Descent.First))
	}
	if has&inodeMovedAt != 0 {
		b = binary.AppendUvarint(b, uint64(in.MovedAt))
	}
	if has&inodeWroteAfter != 0 {
		b = binary.AppendUvarint(b, uint64(in.WroteAfter))
	}
	if has&inodeOriginal != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(in.Original.Ino)), in.Original.Written)
	}
	if has&inodeObject != 0 {
		b = in.S3.encode(b)
	}
	return appendBacklinks(b, in.Backlinks)
}

// DecodeInode reads a row of KindInode.
func DecodeInode(ino dfs.Ino, b []byte) (*Inode, error) {
	in := new(Inode)
	return in, in.Decode(ino, b)
}

// Decode replaces the inode by that of a row, and reuses its memory. A scan that keeps no inode needs only one.
func (in *Inode) Decode(ino dfs.Ino, b []byte) error {
	d := decodeKept("inode", b)
	*in = Inode{Backlinks: in.Backlinks[:0]}
	has := d.Uvarint()
	if has >= inodeEnd {
		d.Fail(fmt.Errorf("unknown parts %#x", has))
	}
	in.Ino = ino
	in.Mode = d.Uvarint32()
	in.Nlink = d.Uvarint32()
	in.UID = d.Uvarint32()
	in.GID = d.Uvarint32()
	in.Layout = decodeLayout(&d)
	in.Size = d.Uvarint()
	in.Alloc = d.Uvarint()
	in.Change = d.Uvarint()
	in.Ctime = d.Time()
	in.Mtime, in.Atime, in.Btime = in.Ctime, in.Ctime, in.Ctime
	if has&inodeMtime != 0 {
		in.Mtime = d.Time()
	}
	if has&inodeAtime != 0 {
		in.Atime = d.Time()
	}
	if has&inodeBtime != 0 {
		in.Btime = d.Time()
	}
	if has&inodeRdev != 0 {
		in.Rdev = d.Uvarint32()
	}
	if has&inodeFlags != 0 {
		in.Flags = d.Uvarint32()
	}
	if has&inodeParent != 0 {
		in.Parent = dfs.Ino(d.Uvarint())
	}
	if has&inodeBody != 0 {
		in.Body = dfs.Ino(d.Uvarint())
	}
	if has&inodeXattrs != 0 {
		in.XattrBytes = d.Uvarint32()
	}
	if has&inodeTarget != 0 {
		in.Target = d.String(dfs.PathMax)
	}
	if has&inodeWriter != 0 {
		in.Writer = Writer{dfs.SessionID(d.Uvarint()), d.Uvarint()}
	}
	if has&inodeSubvolume != 0 {
		in.Area = dfs.Ino(d.Uvarint())
	}
	if has&inodeLastIn != 0 {
		in.LastIn = d.Uvarint()
	}
	if has&inodeTrashed != 0 {
		in.Trashed = dfs.Ino(d.Uvarint())
	}
	in.Expired, in.Held, in.Hides = has&inodeExpired != 0, has&inodeHeld != 0, has&inodeHides != 0
	if in.IsFile() {
		in.Written = in.Change
	}
	if has&inodeWritten != 0 {
		since := d.Uvarint()
		if since == 0 || since >= in.Written {
			d.Fail(fmt.Errorf("%d changes since the last write", since))
		}
		in.Written -= since
	}
	if has&inodeDescent != 0 {
		in.Descent = Descent{dfs.Ino(d.Uvarint()), dfs.Ino(d.Uvarint())}
	}
	if has&inodeMovedAt != 0 {
		in.MovedAt = int64(d.positive())
	}
	if has&inodeWroteAfter != 0 {
		in.WroteAfter = int64(d.positive())
	}
	if has&inodeOriginal != 0 {
		in.Original = Content{dfs.Ino(d.positive()), d.Uvarint()}
	}
	if has&inodeObject != 0 {
		in.S3.read(&d)
		in.Flags |= in.S3.flags()
	}
	if has&inodeBacklinks != 0 {
		in.Backlinks = readBacklinks(&d, in.Backlinks)
	}
	return d.Done()
}

// NewBytes notes that the command changes the bytes or the size of a file. No ETag outlives them.
func (in *Inode) NewBytes() {
	in.Written, in.S3.Digest, in.Edited = 0, object.Digest{}, in.Edited || in.S3.Digest.ETag != ""
	in.Wrote, in.Original = true, Content{}
}

// Content names the bytes that a file had after one write. The extents cannot do that, because repair and quotas move bytes.
type Content struct {
	Ino     dfs.Ino
	Written uint64
}

// Content returns the name of a file's bytes, which a restored copy shares with its original.
func (in *Inode) Content() Content { return cmp.Or(in.Original, Content{in.Ino, in.Written}) }

// DatedBytes is the size from which a file has the time of its last write. Smaller ones never age, and most rows are theirs.
const DatedBytes = 1 << 20

// SettleWritten gives a file the version of its new bytes, and with dated their time. No attribute tells that time: cp -p sets
// an old mtime, and chmod a new ctime.
func (in *Inode) SettleWritten(dated bool) {
	in.Written, in.WroteAfter = in.Change, 0
	if dated && in.Alloc >= DatedBytes {
		in.WroteAfter = max(in.Ctime.Sec-in.Btime.Sec, 0)
	}
}

// KeyedAt returns a second before which a key has not had this object. A digest that a mount has copied proves nothing about that:
// cp -a also brings the old mtime, and fills a file of any age.
func (in *Inode) KeyedAt() int64 {
	if in.S3.Digest.ETag == "" {
		return in.Ctime.Sec
	}
	return in.MovedAt
}

// NoteNewKey restarts the age of an object that gets a name. Other files age by their ctime: see object.Since.
func (in *Inode) NoteNewKey(now dfs.Time) {
	if in.IsFile() && (in.S3.Digest.ETag != "" || in.S3.DigestRow) {
		in.MovedAt = now.Sec
	}
}
