// Package locks has the file locks of a client's programs: set in memory under an exclusive lease, sent to the leader, or lost with
// the session.
//
// It borrows the lock of package lease, and changes only Entry.LocksUnsent there. It sends through package queue.
package locks
