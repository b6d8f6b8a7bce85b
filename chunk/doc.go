// Package chunk is the chunk store of one server. It keeps fragment files in one or more data folders.
// Each file is an append-only row of records, with a checksum for every page.
//
// Guarantees:
//   - A record is on disk, with the name of its file, when Append returns nil. It stays readable byte for byte.
//   - Read returns bytes that match their checksums, or an error.
//   - The first use of a fragment cuts off what a crash tore. One damaged file does not affect the others.
//
// Open lists the names of the files, and reads only the newest few. A fragment that nobody uses takes a few bytes
// of memory, on the shelf.
//
// A chunk has one writer, which appends record after record. Appends that arrive during a sync share
// the next one. A failed sync ends the chunk for as long as the store is open: the kernel forgets which
// pages were dirty, so no later sync could prove anything.
//
// Lock order:
//
//	fragment.writeMu > spread.mu
//	fragment.writeMu > fragment.mu
//	fragment.writeMu > backlog.mu
//	fragment.writeMu > directWrites.mu
//	fragment.writeMu > Store.mu > files.mu
//
// fragment.writeMu is held during writes to the file, because they must come in order. The backlog has its own order.
// No other lock is held during I/O.
package chunk
