package ahead

import (
	"dfs"
	"dfs/client/fetch"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/client/internal/snapshot"
)

// Bounds of requests that prefetch.
const (
	listInline  = 64       // entries that are listed in place of a lookup; larger folders are listed in the background, unless their names are being changed
	nearFirst   = 64       // inode numbers of the first request; later ones have four times as many
	nearReads   = 8        // lookups after the read of a small file that bring extents along
	nearEarns   = 3        // files that may be prefetched into a full cache for each one that was used
	PackedBytes = 64 << 10 // a record may hold many files up to this size
)

// Follower follows the advisor.
type Follower struct {
	Link     *session.Link
	Leases   *lease.Table
	Changes  *queue.Queue
	Fetcher  *fetch.Fetcher
	Old      *snapshot.Cache
	Advice   *predict.Advisor // under the lock of the leases
	NoteAttr func(dfs.Attr)   // tells an open file what the leader has sent

	near near
}

// ListMax is the most entries of one request.
const ListMax = 1024
