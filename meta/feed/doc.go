// Package feed is the change feed: it keeps the latest events of the state machine in memory, and tells readers what has happened
// below their folders. docs/internals/feed.md has the design.
//
// Each master fills a Log while it applies commands, so a Cursor outlives an election. An event names inodes only. The leader
// finds its path when the first reader needs it (place.go), and shows each reader what that user may see (reader.go). Waiters
// lets readers sleep until something happens below their folders.
//
// The package writes no row, and knows no lease. No lock is held while it reads rows, or while it takes another lock.
package feed
