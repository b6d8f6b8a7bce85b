// Package append brings the dirty bytes of a client's files to the chunk servers, and then to the
// leading master.
//
// A Piece is a run of bytes of one file. The appender packs pieces of many files into one record,
// and appends that to an open chunk of their layout (lane.go). It encodes the record in fragments,
// and sends them to all servers of the chunk's acting set at once, over one stream for each server.
// When all of them have the record on disk, the extents of its pieces go to the leader in one
// Commit, together with those of all other files that are ready. While a Commit is under way, the
// next one gathers.
//
// Guarantees:
//
//   - Pieces of one file are committed in the order in which they were submitted. None is skipped.
//   - Before a piece is committed, every acting server has its bytes on disk.
//   - (chunk, record) never names two different contents. After a failed append, nothing is appended
//     to that chunk any more, and its unfinished records are written again in another one.
//   - A server that fails costs a delay, as long as the layout's MinWrite servers are up. So does one
//     that is much slower than the others: the next chunks are written without it.
//
// No lock is held over I/O, nor while the methods of Owner and Masters are called.
//
// Lock order:
//
//	Appender.mu > link.mu
package append
