// Package nonce makes the numbers with which clients open sessions.
//
// A nonce also carries a promise, because masters of every version keep it in the replicated state. The session of a
// reader changes nothing in memory before it has got more inode numbers than its first ones. So a new leader can tell
// which sessions may have changes that it does not know. Released clients promise nothing, and their nonces are odd.
package nonce

import "math/rand/v2"

// readerBits are 0 in the nonce of a reader.
const readerBits = 0xff

// New returns a random nonce, which is not 0.
func New(reader bool) uint64 {
	if reader {
		return rand.Uint64()&^readerBits | 1<<63
	}
	return rand.Uint64() | 1
}

// OfReader reports whether a nonce carries the promise.
func OfReader(n uint64) bool { return n != 0 && n&readerBits == 0 }
