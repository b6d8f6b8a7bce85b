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
// This package has the system calls, each in its file, and the state of open files. The packages below internal own the rest, and
// parts.go joins them:
//
//   - session: the way to the leader
//   - lease: the protocol, and what is cached under it
//   - local, queue: changes in memory, until the leader has them
//   - data: bytes that it does not have yet, and extents
//   - locks, quota, kernel: what must end with a lease
//   - predict: heuristics, which only advise; ahead: the requests that follow the advice
//   - takeover: what the last process of a mount has left in the journal
//   - snapshot, atime, closes, move, loss, budget, clockskew: small duties with their own state
//   - lifecycle: what all parts share: the client's end, its goroutines, clocks and log
//
// # Locks
//
// Some locks are channels, because a caller holds them over I/O and a context must be able to end the
// wait for them. A call takes them before any mutex: inode.mapping, inode.writing, then the pin of a lease,
// then inode.applying. The client holds no mutex over I/O.
//
// Lock order:
//
//	File.mu > openFiles.mu > inode.mu > client/internal/lease.Table.mu
//	client/internal/lease.Table.mu > client/internal/session.Session.mu, client/internal/data.ExtentCache.mu
//	inode.mu > client/internal/budget.Budget.mu, client/internal/atime.Times.mu, client/internal/closes.Reports.mu
//
// The other mutexes stand alone.
package client
