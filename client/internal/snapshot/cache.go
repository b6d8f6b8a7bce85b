package snapshot

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

const snapshotAskEvery = time.Second

// Cache fills the table of leases with the files of one snapshot, for a client that serves nothing else: see
// Serve. One lease covers all of them, so the leader keeps nothing for each file.
//
// It has no folders. Their permissions follow those of today, which change without a recall of that lease.
type Cache struct {
	link    *session.Link
	leases  *lease.Table
	changes *queue.Queue

	Top         atomic.Uint64 // see Serve
	topSnapshot atomic.Uint64 // the number of the snapshot that top is in; 0: not known yet

	mu    sync.Mutex
	asked time.Time
}

// New returns a cache that serves no snapshot.
func New(link *session.Link, leases *lease.Table, changes *queue.Queue) *Cache {
	return &Cache{link: link, leases: leases, changes: changes}
}

// Serve notes the only folder that the client serves.
func (c *Cache) Serve(folder dfs.Ino) {
	c.Top.Store(uint64(folder))
	c.topSnapshot.Store(0)
}

// leased returns the number under which the table has the lease on the snapshot.
func (c *Cache) leased() dfs.Ino { return dfs.SnapshotLease(c.topSnapshot.Load()) }

// Serves reports whether an inode is in the one snapshot that the client serves.
func (c *Cache) Serves(ino dfs.Ino) bool {
	top := dfs.Ino(c.Top.Load())
	return ino.InSnapshot() && top.InSnapshot() && ino.Slot() == top.Slot()
}

// Admit refuses the attributes of another snapshot while the client serves only one. A later snapshot may have got
// the slot of a removed one.
func (c *Cache) Admit(a *dfs.Attr) error {
	if !c.Serves(a.Ino) {
		return nil
	}
	if c.topSnapshot.CompareAndSwap(0, a.Change); c.topSnapshot.Load() != a.Change {
		return dfs.ESTALE
	}
	return nil
}

// Lease names the valid lease on the snapshot of an inode; 0: there is none.
func (c *Cache) Lease(ino dfs.Ino) uint64 {
	l := c.leases
	if !c.Serves(ino) || !l.Valid() {
		return 0
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.UseLocked(c.leased()).Name()
}

// Begin comes before a request about an inode. It names the lease that covers the reply, and requests it if the client has none.
func (c *Cache) Begin(ctx context.Context, ino dfs.Ino) uint64 {
	if lease := c.Lease(ino); lease != 0 || !c.Serves(ino) || !c.mayAsk() {
		return lease
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	_, reply, err := queue.Query(ctx, c.changes, lease.Subject{}, metapb.MetaClient.GetAttr, func(session uint64) *metapb.GetAttrRequest {
		return &metapb.GetAttrRequest{Session: session, Ino: c.Top.Load(), Snapshot: true}
	})
	if err != nil || c.Admit(new(rpc.AttrFromProto(reply.Attr))) != nil {
		return 0
	}
	return c.Lease(ino)
}

// mayAsk keeps the client from asking at each call: an older leader never grants the lease.
func (c *Cache) mayAsk() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.asked) < snapshotAskEvery {
		return false
	}
	c.asked = time.Now()
	return true
}

// Put caches a reply that a lease covers. at is empty if it is about no name, and attr is empty for an absent name.
func (c *Cache) Put(under uint64, at lease.NameIn, attr dfs.Attr, extents []*metapb.Extent) {
	if under != 0 && !attr.IsDir() && c.Admit(&attr) == nil {
		c.leases.CacheInSnapshot(c.leased(), under, at, attr, extents)
	}
}

// File returns what is cached of an inode; nil: nothing is.
func (c *Cache) File(ino dfs.Ino) *lease.SnapshotFile {
	if !c.Serves(ino) {
		return nil
	}
	return c.leases.FileIn(c.leased(), ino)
}

// Drop forgets a file whose chunks are gone. The leader moves bytes without a recall.
func (c *Cache) Drop(ino dfs.Ino) { c.leases.DropIn(c.leased(), ino) }

// Lookup is Lookup in the one snapshot that the client serves.
func (c *Cache) Lookup(ctx context.Context, cred dfs.Cred, at lease.NameIn) (dfs.Attr, error) {
	lease := c.Begin(ctx, at.Parent)
	if f, known := c.leases.LookupIn(c.leased(), at); known && f == nil {
		return dfs.Attr{}, dfs.ENOENT
	} else if known {
		return f.Attr, nil
	}
	reply, err := session.Ask(ctx, c.link, metapb.MetaClient.Lookup, func(session uint64) *metapb.LookupRequest {
		return &metapb.LookupRequest{Session: session, Parent: uint64(at.Parent), Name: []byte(at.Name), Cred: rpc.CredToProto(cred), Extents: lease != 0}
	})
	if errors.Is(err, dfs.ENOENT) {
		c.Put(lease, at, dfs.Attr{}, nil)
	}
	if err != nil {
		return dfs.Attr{}, err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	c.Put(lease, at, attr, reply.Extents)
	return attr, c.Admit(&attr)
}
