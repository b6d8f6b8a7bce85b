package dfs

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Ino is an inode number. A real inode has 48 bits. The top 16 bits name
// snapshots and hidden folders. Never reused.
// Example: 0x0000_0000_0000_0001, the root folder.
type Ino uint64

// RootIno is the root folder of the file system.
const RootIno Ino = 1

// FirstIno is the first inode number that is given to sessions.
const FirstIno Ino = 16

// NodeID names a master or a chunk server for its whole life: a random number
// made when its data folder is formatted. Example: 0x9f3c_2b1d_0042_7701.
type NodeID uint64

func (n NodeID) String() string { return fmt.Sprintf("%016x", uint64(n)) }

// ClusterID names a cluster; made at bootstrap. Zero is no cluster.
type ClusterID uint64

func (c ClusterID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

// SessionID names one client's registration with the masters. Never reused.
type SessionID uint64

func (s SessionID) String() string { return fmt.Sprintf("%x", uint64(s)) }

// Epoch is the version of the cluster map. It only grows.
type Epoch uint64

// RestoreJump is added to all numbers, also to the epoch, when metadata is restored from a backup. The masters
// cannot have given out so many since the backup, so no number is given twice.
const RestoreJump = 1 << 32

// Layout says how a chunk is cut in fragments: k data and m parity fragments.
// copies=3 is k=1, m=2. It is kept in the chunk id, so that a chunk describes
// itself. Bits: 15..12 zero, 11..8 Class, 7..3 k (1..31), 2..0 m (0..7).
type Layout uint16

// DefaultLayout is the layout of the root folder of a new cluster: copies=3.
const DefaultLayout = Layout(1<<3 | 2)

// Limits of layouts.
const (
	CopiesMax = 5  // copies
	DataMax   = 16 // k of ec=k+m
	ParityMax = 4  // m of ec=k+m
)

// Copies returns the layout that keeps n whole copies, 1 <= n <= CopiesMax.
func Copies(n int) (Layout, error) {
	if n < 1 || n > CopiesMax {
		return 0, fmt.Errorf("copies=%d: want 1 to %d copies", n, CopiesMax)
	}
	return Layout(1<<3 | (n - 1)), nil
}

// EC returns the layout with k data and m parity fragments.
func EC(k, m int) (Layout, error) {
	if k < 2 || k > DataMax || m < 1 || m > ParityMax {
		return 0, fmt.Errorf("ec=%d+%d: want 2 to %d data and 1 to %d parity fragments", k, m, DataMax, ParityMax)
	}
	return Layout(k<<3 | m), nil
}

// ParseLayout reads "copies=3" or "ec=4+2", in any case and with any spaces. For the name of a class, see Classes.ParsePolicy.
func ParseLayout(s string) (Layout, error) { return Classes(nil).ParsePolicy(s) }

func parseCode(s string) (Layout, error) {
	kind, value, ok := strings.Cut(strings.ToLower(s), "=")
	if !ok {
		kind, value, _ = strings.Cut(strings.TrimSpace(kind), " ") // copies 3
	}
	switch strings.TrimSpace(kind) {
	case "copies":
		if n, err := strconv.Atoi(strings.TrimSpace(value)); err == nil {
			return Copies(n)
		}
	case "ec":
		if ks, ms, ok := strings.Cut(value, "+"); ok {
			k, errK := strconv.Atoi(strings.TrimSpace(ks))
			m, errM := strconv.Atoi(strings.TrimSpace(ms))
			if errK == nil && errM == nil {
				return EC(k, m)
			}
		}
	}
	return 0, fmt.Errorf("policy %q: want copies=N or ec=K+M, for example copies=3 or ec=4+2", s)
}

// Data is k, the number of data fragments.
func (l Layout) Data() int { return int(l >> 3 & 31) }

// Parity is m, the number of parity fragments (extra copies when k is 1).
func (l Layout) Parity() int { return int(l & 7) }

// Width is k+m, the number of servers of an acting set.
func (l Layout) Width() int { return l.Data() + l.Parity() }

// MinWrite is how many fragments must be on disk before bytes may be committed
// while servers are away: 2 of copies=3, 5 of ec=4+2.
func (l Layout) MinWrite() int { return l.Data() + l.Parity()/2 }

// FragmentLen is how much of a record with that payload is in each fragment: a
// k-th, rounded up.
func (l Layout) FragmentLen(recordLen int) int {
	k := max(l.Data(), 1)
	return (recordLen + k - 1) / k
}

// Valid reports whether l is a layout that this version can store.
func (l Layout) Valid() bool {
	if l>>8 >= ClassesMax {
		return false
	}
	if l.Data() == 1 {
		return l.Parity() < CopiesMax
	}
	_, err := EC(l.Data(), l.Parity())
	return err == nil
}

func (l Layout) String() string { return Classes(nil).Policy(l) }

// ChunkID names a chunk. The top 16 bits are its Layout, the rest a sequence
// number that is never reused. Example: 0x000a_0000_0000_002a, chunk 42 in
// three copies.
type ChunkID uint64

// ChunkSeqBits is how many low bits of a ChunkID are the sequence number.
const ChunkSeqBits = 48

// MakeChunkID joins a layout and a sequence number.
func MakeChunkID(l Layout, seq uint64) ChunkID {
	return ChunkID(uint64(l)<<ChunkSeqBits | seq&(1<<ChunkSeqBits-1))
}

// Layout is how the chunk is cut in fragments.
func (c ChunkID) Layout() Layout { return Layout(c >> ChunkSeqBits) }

// Seq is the sequence number without the layout.
func (c ChunkID) Seq() uint64 { return uint64(c) & (1<<ChunkSeqBits - 1) }

func (c ChunkID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

// PG names a placement group: the layout in the high 16 bits, the bucket in the
// low 16.
type PG uint32

// MakePG joins a layout and a bucket.
func MakePG(l Layout, bucket uint16) PG { return PG(uint32(l)<<16 | uint32(bucket)) }

// Layout of the chunks in the group.
func (p PG) Layout() Layout { return Layout(p >> 16) }

// Bucket of the group, below ClusterMap.Buckets.
func (p PG) Bucket() uint16 { return uint16(p) }

func (p PG) String() string { return fmt.Sprintf("%s/%d", p.Layout(), p.Bucket()) }

// PG is the placement group of the chunk in a cluster with that many buckets
// per layout. The hash (splitmix64, Steele et al. 2014) is part of the disk
// format: it never changes.
func (c ChunkID) PG(buckets uint32) PG {
	z := c.Seq() + 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	z ^= z >> 31
	return MakePG(c.Layout(), uint16(z%uint64(buckets)))
}

// Sizes that the formats and the protocols agree on, in bytes.
const (
	PageBytes     = 4096     // unit of checksums and of alignment in chunk files
	ChunkBytes    = 64 << 20 // largest fragment file
	FragmentBytes = 1 << 20  // largest payload of one record in one fragment file
	RecordBytes   = 1 << 20  // payload a client puts in one record, copies or not
)

// Limits of names and files.
const (
	NameMax    = 255       // bytes of one name
	PathMax    = 4096      // bytes of a symlink's target, with its final NUL
	LinkMax    = 1<<31 - 1 // hard links of a file, subfolders of a folder
	FileMax    = 1<<63 - 1 // bytes of a file
	XattrMax   = 64 << 10  // bytes of one xattr value, and of all names listed
	SymlinkMax = 40        // symlinks followed in one resolution
)

// Extent says where a piece of a file lives. A record is one append to a chunk;
// Record is where it begins in each fragment file, RecordLen its payload over all
// data fragments, and Start where the piece begins in that payload.
type Extent struct {
	Off       uint64 // in the file, bytes
	Len       uint32 // bytes
	Chunk     ChunkID
	Record    uint32 // offset in the fragment file, bytes, a multiple of PageBytes
	RecordLen uint32 // bytes
	Start     uint32 // bytes
}

// End is the file offset just after the extent.
func (e Extent) End() uint64 { return e.Off + uint64(e.Len) }

// Time is a POSIX timespec.
type Time struct {
	Sec  int64
	Nsec uint32 // 0 to 999,999,999
}

// TimeOf converts t.
func TimeOf(t time.Time) Time { return Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())} }

// Time converts t back.
func (t Time) Time() time.Time { return time.Unix(t.Sec, int64(t.Nsec)) }

// Compare orders two times.
func (t Time) Compare(u Time) int {
	switch {
	case t.Sec < u.Sec || t.Sec == u.Sec && t.Nsec < u.Nsec:
		return -1
	case t == u:
		return 0
	}
	return 1
}

// Attr is what stat(2) reports of an inode.
type Attr struct {
	Ino    Ino
	Mode   uint32 // st_mode: type and permission bits as in Linux
	Nlink  uint32
	UID    uint32
	GID    uint32
	Rdev   uint32 // Linux device number of a special file
	Layout Layout // storage policy of new chunks (file) and of new children (folder)
	Size   uint64 // bytes; of a folder, its number of entries
	Alloc  uint64 // bytes that extents cover: st_blocks is this, rounded up, in units of 512
	Atime  Time
	Mtime  Time
	Ctime  Time
	Btime  Time   // birth
	Change uint64 // grows with each change of the inode or its bytes (NFSv4 change attribute)
	Flags  uint32 // FlagTmpfile and the like

	// Written is the version of a regular file's committed bytes: Change as of the last change of bytes or size. Moves and
	// repairs leave it. Below format level 8 it is Change, so changes of attributes raise it too. Other inodes have 0.
	Written uint64

	XattrBytes uint32 // names of its extended attributes, each with a final NUL, as listxattr(2) counts

	// Area is the nearest folder, from the inode itself up, that certificates can be limited to; 0: there is none.
	Area Ino
}

// Flags of Attr.Flags. Each saves a read of another row.
const (
	// FlagTmpfile marks a file that was created without a name and has none yet. It may get one, unlike an inode that
	// has lost its last name.
	FlagTmpfile    = 1 << iota
	FlagAccessACL  // it has XattrAccessACL
	FlagDefaultACL // it has XattrDefaultACL
	FlagCapability // it has XattrCapability
	// FlagGuarded marks a folder of a snapshot that its old mode does not protect enough. A caller that shows Attr.OldMode
	// must have the masters check each user: by a lookup of ".", or by a listing.
	FlagGuarded
	FlagImmutable  // chattr +i: nobody changes, renames or removes it
	FlagAppendOnly // chattr +a: a file only gains bytes at its end, and a folder only gains names
	// FlagObject marks an object of S3, which has extended attributes that XattrBytes does not count.
	FlagObject
	// FlagAside marks a folder that has had an object under an escaped name, and such an object once a file under the usual
	// name has replaced it.
	FlagAside
	// FlagOwnPolicy marks a folder whose storage policy was chosen for it, and not only inherited.
	FlagOwnPolicy
	// FlagForeign marks a device or a privileged program in a mirror. Another cluster has made it, so it must give users no rights.
	// It ends without a recall.
	FlagForeign
	// FlagVersioned marks a file in a bucket with versions. Its bytes must be committed before it is emptied or removed.
	FlagVersioned
)

// File type bits of Attr.Mode, as in Linux.
const (
	TypeMask   = 0o170000
	TypeSocket = 0o140000
	TypeLink   = 0o120000
	TypeFile   = 0o100000
	TypeBlock  = 0o060000
	TypeDir    = 0o040000
	TypeChar   = 0o020000
	TypeFIFO   = 0o010000
)

// Type is the file type bits of the mode.
func (a *Attr) Type() uint32 { return a.Mode & TypeMask }

// IsDir reports whether the inode is a folder.
func (a *Attr) IsDir() bool { return a.Type() == TypeDir }

// IsFile reports whether the inode is a regular file.
func (a *Attr) IsFile() bool { return a.Type() == TypeFile }

// Blocks is st_blocks, in units of 512 bytes.
func (a *Attr) Blocks() uint64 { return (a.Alloc + 511) / 512 }

// Moved says how much of a file a conversion has stored by the new policy.
type Moved struct {
	Bytes uint64 // bytes that were moved
	Left  uint64 // bytes that were not, because programs keep writing them
}

// FileExtent is an extent with its file.
type FileExtent struct {
	Ino Ino
	Extent
	Area Ino // of the file
}

// Entry is one name in a folder.
type Entry struct {
	Name   string
	Ino    Ino
	Type   uint32 // type bits as in Attr.Mode
	Cookie uint64 // where a listing goes on after this entry: stable while the folder changes
	Attr   Attr   // only when asked for
}

// Cred is the user for whom an operation is done.
type Cred struct {
	UID    uint32
	GID    uint32
	Groups []uint32
	// Checked says that the caller's kernel has already checked permissions
	// (default_permissions), so the masters need not.
	Checked bool
	// Umask is taken from the mode of what is made, unless its folder has a default ACL.
	Umask uint32
}

// Restrictions are what a session may not do. The options of its mount set them.
type Restrictions uint32

// The restrictions.
const (
	ReadOnly   Restrictions = 1 << iota // change anything
	SquashRoot                          // act as root
)

// Nobody is the user and the group that root becomes under SquashRoot.
const Nobody = 65534

// Squash returns the user for whom a request is done under the restrictions.
func (r Restrictions) Squash(c Cred) Cred {
	if r&SquashRoot != 0 && c.UID == 0 {
		return Cred{UID: Nobody, GID: Nobody, Umask: c.Umask}
	}
	return c
}

// Flags of Rename, as in renameat2(2).
const (
	RenameNoReplace = 1
	RenameExchange  = 2
	RenameWhiteout  = 4
)

// XattrNameMax is the bytes of the name of an extended attribute, with its namespace.
const XattrNameMax = 255

// Namespaces of extended attributes, see xattr(7). Of "system." there are the ACLs.
const (
	XattrUser     = "user."
	XattrTrusted  = "trusted."
	XattrSecurity = "security."
)

// Extended attributes that give rights.
const (
	XattrAccessACL  = "system.posix_acl_access"
	XattrDefaultACL = "system.posix_acl_default"
	XattrCapability = "security.capability"
)

// XattrFlush has no value. Reading it on a mount flushes the mount's queued changes and the file's dirty bytes. Unlike
// fsync(2) it needs no open file, and so no permission. A lost write is still reported to the program that wrote.
const XattrFlush = "system.dfs.flush"

// XattrWriteBack has no value. Reading it on a mount writes everything back, as before an unmount. It fails with EIO.
const XattrWriteBack = "system.dfs.writeback"

// XattrAsk begins the names of attributes by which the dfs command asks the masters about a file,
// through the mount and with the rights of its user. After it comes the question in the URL form of
// base64 without padding, and the value is the answer. The caller must be able to read the file.
const XattrAsk = "system.dfs.ask."

// XattrEvents begins the names of attributes by which the dfs command reads the change feed of a folder, as with XattrAsk.
const XattrEvents = "system.dfs.events."

// XattrOrder begins the names of attributes by which the dfs command has the masters change a folder. After it comes a
// random word. The command sets the attribute of the folder to its question, and the mount only remembers that. Then it
// reads the attribute of any file, as with XattrAsk. So the masters get two inodes that the kernel has let the user reach,
// and the folder is on a writable mount.
const XattrOrder = "system.dfs.order."

// Flags of SetXattr, as in setxattr(2).
const (
	XattrCreate  = 1
	XattrReplace = 2
	// XattrKillSetgid is not in setxattr(2): the kernel has found that setting this access ACL
	// clears the setgid bit of the inode.
	XattrKillSetgid = 1 << 16
)

// Modes of Fallocate, as in fallocate(2).
const (
	FallocKeepSize  = 0x01
	FallocPunchHole = 0x02
	FallocZeroRange = 0x10
)

// StatFS is what statvfs(3) reports, in bytes.
type StatFS struct {
	TotalBytes uint64 // as the default policy would store them: raw bytes over its overhead
	FreeBytes  uint64 // with those that the cluster frees by itself when a writer needs them
	Files      uint64 // inodes in use
	FilesMax   uint64 // that a quota allows; 0: any number

	// WithheldBytes are neither free nor in files: history that no shortage takes, or the part of a quota that the cluster or
	// an outer quota lacks.
	WithheldBytes uint64
}
