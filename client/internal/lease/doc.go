// Package lease is the client's half of the lease protocol: it decides what may be answered from memory.
//
// It sends nothing and guesses nothing. Its callers bring it replies and recalls, in any order. To check coherence, read:
//
//   - mode.go: the modes of a lease, and the table of their transitions;
//   - replyclock.go: a recall or a change makes the replies on their way stale;
//   - lease.go, reply.go, attrcache.go: a reply is cached only if it is not stale and a lease covers it;
//   - sentchange.go, queued.go, pin.go: changes under way, which a recall waits for;
//   - recall.go, evict.go, attach.go: the three ways in which leases end; order.go only picks those to evict;
//   - missed.go, former.go: stale entries, and the proof that makes their names count again.
//
// Entry.Names is the only cache of names. listingpages.go gives them an order, and snapshot.go keeps those of a snapshot there.
//
// Pages, file locks and quota grants must change in one step with their lease. So their packages borrow the table's lock, for one call
// of With. They may read an Entry, and change what it covers. Only this package changes a mode. docs/internals/leases.md has the protocol.
package lease
