package meta

import "dfs"

// Range is the numbers from From up to To, without To.
type Range struct {
	From, To uint64
}

// Len returns how many numbers the range has.
func (r Range) Len() uint64 { return r.To - r.From }

// Contains reports whether n is in the range.
func (r Range) Contains(n uint64) bool { return r.From <= n && n < r.To }

// Reply is the answer to a command. With Duplicate and Expired the command was not carried out, and has no errno.
// Everything else is kept, and returned again when the session repeats the command.
type Reply struct {
	Errno dfs.Errno
	// Attr is the inode after the change; nil when refused. It is set by Create (also when it Existed), Link,
	// Rename (what was moved), SetAttr, SetXattr, RemoveXattr, SetPolicy, Fallocate, CopyRange (To), and a Commit
	// of one file.
	Attr    *dfs.Attr
	Existed bool // Create without Excl found the name
	// StaleMap refuses a whole Commit: a chunk has fewer live fragments than its layout needs, or the session may
	// no longer write it. The client has to write the bytes again, to a new chunk.
	StaleMap  bool
	Duplicate bool // the sequence is below what the session acknowledged
	Expired   bool // there is no such session

	Session  dfs.SessionID // OpenSession
	Inodes   Range         // OpenSession, GrantIDs
	Chunks   Range         // OpenSession, GrantIDs: sequence numbers
	Orphaned []dfs.Ino     // inodes that lost their last link, or left the trash for good
	Skipped  []dfs.Ino     // Commit: files that are gone
	Reaped   []dfs.Ino     // Reap: inodes that are gone now
	More     bool          // Reap: ExtentsMax was reached; Fallocate, Sweep, Recover: not done yet, ask again
	Dropped  []dfs.ChunkID // DropChunks: chunks whose record is gone now
	Epoch    dfs.Epoch     // PutMap: of the map after the command, also when refused
	Token    uint64        // SetLock of a name; PutSnapshot: the number of the snapshot
	Copied   uint64        // CopyRange: bytes

	// Replayed says that this is the kept answer of an earlier Apply. It is not kept itself.
	Replayed bool
	// Outdoes is the new name of a file that has replaced an object under an escaped name. It is not kept either.
	Outdoes *Entrance
}
