package meta

import (
	"crypto/sha256"
	"encoding/binary"

	"dfs"
)

// The kinds of rows. A key is the kind, then big-endian numbers, so that the rows of one inode or session are
// together in order. docs/formats.md lists them.
const (
	kindCluster   = 'A' // the cluster's id, buckets and epoch
	kindCounters  = 'B' // next ids, and tallies of closed sessions and of the masters
	kindChunk     = 'C' // chunk -> record
	kindDentry    = 'D' // folder, hash of the name -> entries whose names have it
	kindExtent    = 'E' // body (an inode number), offset in the file -> extent
	kindEntry     = 'F' // table, key -> revision and value, see Entry
	kindHome      = 'G' // placement group -> servers by position
	kindGroup     = 'H' // placement group -> number of chunk records
	kindInode     = 'I' // inode -> attributes, target, parent
	kindLocked    = 'J' // session, file or name -> marker: it has a row of kind K
	kindLock      = 'K' // file or name, session -> locks
	kindLayout    = 'L' // layout that some inode was given
	kindMaster    = 'M' // master -> name, address
	kindNonce     = 'N' // nonce of OpenSession -> session
	kindOrphan    = 'O' // inode without a name
	kindDroppable = 'Q' // sealed chunk without live bytes
	kindToken     = 'P' // the last token that was given with a lock of a name
	kindReply     = 'R' // session, sequence -> kept answer
	kindSession   = 'S' // session -> host, mountpoint and the like
	kindTally     = 'T' // session -> acknowledged sequence, granted ids, what it added to the counters
	kindUnsealed  = 'U' // session, chunk that it may still write
	kindServer    = 'V' // chunk server of the map
	kindSetting   = 'W' // name -> value
	kindXattr     = 'X' // inode, name -> value
	kindJob       = 'Y' // job -> its definition and progress
	kindOld       = 'Z' // key of a row, last snapshot that may have it -> the row as it was
	kindFeatures  = 'f' // the rules in use, and the last number of a snapshot
	kindTreeJob   = 'g' // job -> a clone or a removal, and its progress
	kindCloning   = 'h' // job, inode of its clone -> the source, and what the inode still lacks
	kindCloneLink = 'i' // job, inode of its source with several names -> the copy
	kindHeld      = 'j' // file of the trash -> marker: it may be open, and counts for quotas
	kindOrder     = 'k' // folder, part of keys -> inode
	kindPurge     = 'p' // first bytes of keys -> their rows are being removed from snapshots
	kindArea      = 'q' // folder -> the next area above it
	kindTrashRule = 'r' // folder -> how long removed files stay below it
	kindSnapshot  = 's' // slot -> snapshot
	kindTrash     = 't' // folder, inode -> name and time of the removal
	kindQuota     = 'u' // kind, folder or user or group -> limits and use
	kindSplit     = 'v' // the last chunk that a split of the placement groups has counted
	kindTrashName = 'w' // folder, hash of the name, time, inode -> marker: it has a row of kind t
	kindTrashDue  = 'y' // when it may be freed, inode -> marker: it has a row of kind t
	kindOldIndex  = 'z' // last, key of a row -> born: it has a row of kind Z
)

// The kinds of the history of areas.
const (
	kindAreaIndex    = 'a' // as kindOldIndex, for the old rows of areas
	kindHistoryBytes = 'b' // area -> bytes of its old extents
	kindHistoryLimit = 'd' // area -> the bytes above which the leader shortens its history
	kindAreaHistory  = 'c' // table, numbers -> snapshots and schedules of areas, see tableSnapshot
)

func key0(kind byte) []byte { return []byte{kind} }

func appendKey1(b []byte, kind byte, a uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, kind), a)
}

func appendKey2(b []byte, kind byte, a, c uint64) []byte {
	return binary.BigEndian.AppendUint64(appendKey1(b, kind, a), c)
}

func key1(kind byte, a uint64) []byte { return appendKey1(make([]byte, 0, 9), kind, a) }

func key2(kind byte, a, b uint64) []byte { return appendKey2(make([]byte, 0, 17), kind, a, b) }

// after returns the first key of the next higher number a, which ends a Scan over all rows of a. Kinds are
// consecutive, so the highest number has one too.
func after(kind byte, a uint64) []byte {
	if a == 1<<64-1 {
		return key0(kind + 1)
	}
	return key1(kind, a+1)
}

func xattrKey(ino dfs.Ino, name string) []byte {
	return append(appendKey1(make([]byte, 0, 9+len(name)), kindXattr, uint64(ino)), name...)
}

// number reads the i-th number of a key.
func number(k []byte, i int) uint64 {
	k = k[1+8*i:]
	return binary.BigEndian.Uint64(k[:8])
}

// The cookie of an entry has the hash of its name in the high 55 bits, and in the low 8 a slot among names with the
// same hash. It fits in a signed 64-bit d_off. It is at least cookieMin, so that smaller cookies can stand for "."
// and "..".
const (
	slotBits  = 8
	slotMax   = 1<<slotBits - 1
	cookieMin = 1 << slotBits
)

// hashName returns the hash that orders the names of a folder. It is part of the disk format. With SHA-256, no user
// can find more than slotMax colliding names, which would make a folder refuse names.
func hashName(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	if h := binary.BigEndian.Uint64(sum[:]) >> (slotBits + 1); h != 0 {
		return h
	}
	return 1
}
