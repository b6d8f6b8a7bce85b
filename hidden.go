package dfs

// Names of the hidden folders in each folder. Listings leave them out. The short names give way to real entries, and can be
// turned off.
const (
	SnapshotsLongName = ".dfs-snapshots"
	TrashLongName     = ".dfs-trash"
	SnapshotsName     = ".snapshots"
	TrashName         = ".trash"
)

// A Slot says through which hidden folder an inode is seen. The number of a hidden inode is the bits 10, its slot in 14
// bits, and the number of the real inode. So all mounts show the same number, and need no table of them.
type Slot uint16

// The slots.
const (
	SlotSnapshots Slot = 0       // the folder .snapshots of a folder
	SlotTrash     Slot = 1       // the folder .trash of a folder, or what is in it
	SlotFirst     Slot = 2       // this and each later one has a snapshot. With inode 0 it is a symlink to the snapshot's name
	SlotEnd       Slot = 1 << 14 // after the last
)

const (
	slotShift  = 48
	hiddenBits = Ino(0b10) << 62
)

// In returns the number of the inode in a slot.
func (i Ino) In(slot Slot) Ino { return hiddenBits | Ino(slot)<<slotShift | i.Real() }

// IsHidden reports whether the inode is a hidden folder, or in one. Such an inode is read-only, and has no leases.
func (i Ino) IsHidden() bool { return i>>62<<62 == hiddenBits }

// Slot returns the slot of a hidden inode.
func (i Ino) Slot() Slot { return Slot(i>>slotShift) & (SlotEnd - 1) }

// InTrash reports whether the inode is a folder .trash, or in one.
func (i Ino) InTrash() bool { return i.IsHidden() && i.Slot() == SlotTrash }

// InSnapshot reports whether the inode is in a snapshot. Its Attr.Change is the number of the snapshot.
func (i Ino) InSnapshot() bool { return i.IsHidden() && i.Slot() >= SlotFirst }

// Real returns the inode that a hidden one shows, and any other inode as it is.
func (i Ino) Real() Ino {
	if i.IsHidden() {
		return i & (1<<slotShift - 1)
	}
	return i
}

// WithheldShift is where Attr.Flags of an inode in a snapshot has the bits that the masters have taken from its Mode.
const WithheldShift = 16

// OldMode returns the mode that an inode had in its snapshot. Mode lacks set-id bits, and rights that have ended since.
func (a *Attr) OldMode() uint32 { return a.Mode | a.Flags>>WithheldShift&0o7777 }

// TrashAge is the age in seconds from which the trash takes a file. Compilers would fill it with younger ones.
const TrashAge = 60

// Rules is what a cluster has begun to use, as far as mounts have to act on it. No rule ends again.
type Rules uint32

// The rules.
const (
	RuleSnapshots   Rules = 1 << iota // there has been a snapshot
	RuleTrash                         // some folder has a trash
	RuleTrashAll                      // some trash takes files of any age
	RuleQuotas                        // there is a quota
	RuleOwnerQuotas                   // there is a quota of a user or a group
)

// Account is what decides which quotas an inode counts for.
type Account struct {
	Area     Ino
	UID, GID uint32
}

// Account returns the account of an inode.
func (a *Attr) Account() Account { return Account{Area: a.Area, UID: a.UID, GID: a.GID} }

// Use is bytes and inodes, as quotas count them.
type Use struct{ Bytes, Files int64 }

// Plus adds two uses.
func (u Use) Plus(o Use) Use { return Use{u.Bytes + o.Bytes, u.Files + o.Files} }

// Minus subtracts a use.
func (u Use) Minus(o Use) Use { return Use{u.Bytes - o.Bytes, u.Files - o.Files} }

// Covers reports whether there is room for what need adds. A limit below the present use stops only growth.
func (u Use) Covers(need Use) bool {
	return (need.Bytes <= 0 || need.Bytes <= u.Bytes) && (need.Files <= 0 || need.Files <= u.Files)
}

const snapshotLeases = Ino(1) << (slotShift - 1) // no real inode has this bit

// SnapshotLease returns the number under which a whole snapshot is leased. The leader recalls that lease when the snapshot
// loses files. No inode has the number.
func SnapshotLease(snapshot uint64) Ino { return snapshotLeases | Ino(snapshot) }

// IsSnapshotLease reports whether the number is a result of SnapshotLease.
func (i Ino) IsSnapshotLease() bool { return i&^(snapshotLeases-1) == snapshotLeases }
