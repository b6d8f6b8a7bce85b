// Package client is the whole file system as calls: names, bytes of files, caches, retries and
// sessions. It needs no kernel. Package fuse, the command line and gateways use it.
//
// An FS is one session with the masters. Each call sees all changes that returned before it began,
// on any client. Most calls need no request for that, because the leader grants leases on inodes.
// Under a shared lease the client answers from memory. Under an exclusive lease it also makes
// changes in memory, and sends them to the leader later, in order, and before any other client
// looks. docs/internals/leases.md has the protocol.
//
// What Fsync has acknowledged is on the disks of all acting servers. A majority of the masters has the
// commit, or can replay it from those servers. If this process dies, changes since the last Fsync may be lost, the newest first.
//
// Calls wait for masters and servers that do not answer, until their context ends or
// Config.OpTimeout is over. An error is a verdict (dfs.Errno, found by errors.As), or a failure
// that wraps context.Canceled or context.DeadlineExceeded.
//
// # Inside
//
// An inode that is open or has uncommitted bytes has one *inode, shared by all its Files. A read
// lays bytes over each other: stores in mappings, dirty bytes, submitted bytes, committed extents,
// zeros. The extents are valid as long as the lease under which the client has listed them.
//
// These types own the state. Each has a file of its own name:
//
//   - leases: what is cached of inodes, each under a lease
//   - extentCache: where the bytes of files are
//   - snapshotCache: the files of the one snapshot that a client serves
//   - replyClock: which replies may be cached
//   - recall: the way of a lease back to the leader
//   - turn: how long a recall waits while other clients want the same lease
//   - changeQueue: changes that the leader does not have yet
//   - uncommitted: bytes of a file that the leader does not have yet
//   - pageGuard: pages of a file that the kernel has locked
//   - grants: room in quotas that the leader has promised
//   - former: what was cached under the leases of the last leader
//   - resting: whether an unused client does without leases
//   - stalePages: pages of a file that have outlived its lease
//   - lockRequest: a change of file locks that the leader makes
//
// # Locks
//
// Some locks are channels, because a caller holds them over I/O and a context must be able to end the
// wait for them. A call takes them before any mutex: inode.mapping, inode.writing, then the pin of a lease,
// then inode.applying. fileLocks.gate is a channel, too. The client holds no mutex over I/O.
//
// Lock order:
//
//	File.mu > openFiles.mu > inode.mu > leases.mu
//	leases.mu > session.mu, changeQueue.mu, kernelNames.mu, extentCache.mu
//	inode.mu > internal/budget.Budget.mu, atimes.mu
//
// The other mutexes stand alone.
package client
