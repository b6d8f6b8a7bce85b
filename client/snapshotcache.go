package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/data"
	"dfs/client/internal/lease"
	"dfs/client/internal/predict"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of a snapshotCache.
const (
	snapshotFileBytes = 512 // of memory for a file with its name
	snapshotAskEvery  = time.Second
)

// snapshotCache has names, attributes and extents of the files of one snapshot, for a client that serves nothing else: see
// ServeOnly. One lease covers all of them, so the leader keeps nothing for each file.
//
// It has no folders. Their permissions follow those of today, which change without a recall of that lease.
type snapshotCache struct {
	link    *session.Link
	leases  *lease.Table
	changes *queue.Queue

	top         atomic.Uint64 // see ServeOnly
	topSnapshot atomic.Uint64 // the number of the snapshot that top is in; 0: not known yet

	mu    sync.Mutex
	lease uint64 // that covers the maps, as FS.NameLease names it
	asked time.Time
	names map[lease.NameIn]dfs.Ino // 0: the name is absent
	files map[dfs.Ino]*snapshotFile
}

// newSnapshotCache returns a cache that serves no snapshot.
func newSnapshotCache(link *session.Link, leases *lease.Table, changes *queue.Queue) *snapshotCache {
	return &snapshotCache{link: link, leases: leases, changes: changes}
}

// serve notes the only folder that the client serves.
func (c *snapshotCache) serve(folder dfs.Ino) {
	c.top.Store(uint64(folder))
	c.topSnapshot.Store(0)
}

// snapshotFile never changes once it is cached.
type snapshotFile struct {
	attr    dfs.Attr
	extents []dfs.Extent // all of them; nil: not cached
}

// servesSnapshotOf reports whether an inode is in the one snapshot that the client serves.
func (c *snapshotCache) servesSnapshotOf(ino dfs.Ino) bool {
	top := dfs.Ino(c.top.Load())
	return ino.InSnapshot() && top.InSnapshot() && ino.Slot() == top.Slot()
}

// snapshotLease names the valid lease on the snapshot of an inode; 0: there is none.
func (c *snapshotCache) snapshotLease(ino dfs.Ino) uint64 {
	l := c.leases
	if !c.servesSnapshotOf(ino) || !l.Valid() {
		return 0
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.UseLocked(dfs.SnapshotLease(c.topSnapshot.Load())).Name()
}

// begin comes before a request about an inode. It names the lease that covers the reply, and requests it if the client has none.
func (c *snapshotCache) begin(ctx context.Context, ino dfs.Ino) uint64 {
	if lease := c.snapshotLease(ino); lease != 0 || !c.servesSnapshotOf(ino) || !c.mayAsk() {
		return lease
	}
	ctx, cancel := context.WithTimeout(ctx, predict.Patience)
	defer cancel()
	_, reply, err := queue.Query(ctx, c.changes, lease.Subject{}, metapb.MetaClient.GetAttr, func(session uint64) *metapb.GetAttrRequest {
		return &metapb.GetAttrRequest{Session: session, Ino: c.top.Load(), Snapshot: true}
	})
	if err != nil || c.inOwnSnapshot(new(rpc.AttrFromProto(reply.Attr))) != nil {
		return 0
	}
	return c.snapshotLease(ino)
}

// mayAsk keeps the client from asking at each call: an older leader never grants the lease.
func (c *snapshotCache) mayAsk() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.asked) < snapshotAskEvery {
		return false
	}
	c.asked = time.Now()
	return true
}

// put caches a reply that a lease covers. at is empty if it is about no name, and attr is empty for an absent name.
func (c *snapshotCache) put(under uint64, at lease.NameIn, attr dfs.Attr, extents []*metapb.Extent) {
	if under == 0 || attr.IsDir() || c.inOwnSnapshot(&attr) != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if under < c.lease {
		return
	}
	if under > c.lease {
		c.lease, c.names, c.files = under, map[lease.NameIn]dfs.Ino{}, map[dfs.Ino]*snapshotFile{}
	}
	// Any entry goes. In shuffled epochs the least recently used file is the one that a program needs soonest.
	most := int(c.leases.Metadata.Load() / snapshotFileBytes)
	for name, ino := range c.names {
		if len(c.names) < most {
			break
		}
		delete(c.names, name)
		delete(c.files, ino)
	}
	for ino := range c.files {
		if len(c.files) < most {
			break
		}
		delete(c.files, ino)
	}
	if lease.Nameable(at.Name) {
		c.names[at] = attr.Ino
	}
	if small := len(extents) > 0 && len(extents) <= lease.SmallExtents; small {
		c.files[attr.Ino] = &snapshotFile{attr, rpc.ExtentsFromProto(extents)}
	} else if attr.Ino != 0 && c.files[attr.Ino] == nil {
		c.files[attr.Ino] = &snapshotFile{attr: attr}
	}
}

// file returns what is cached of an inode; nil: nothing is.
func (c *snapshotCache) file(ino dfs.Ino) *snapshotFile {
	lease := c.snapshotLease(ino)
	if lease == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if lease != c.lease {
		return nil
	}
	return c.files[ino]
}

// lookup returns the file of a name, or nil if the name is absent. known says whether that is cached.
func (c *snapshotCache) lookup(lease uint64, at lease.NameIn) (f *snapshotFile, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ino, has := c.names[at]
	f = c.files[ino]
	return f, has && lease == c.lease && (ino == 0 || f != nil)
}

// drop forgets a file whose chunks are gone. The leader moves bytes without a recall.
func (c *snapshotCache) drop(ino dfs.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.files, ino)
}

// lookupInSnapshot is Lookup in the one snapshot that the client serves.
func (c *snapshotCache) lookupInSnapshot(ctx context.Context, cred dfs.Cred, at lease.NameIn) (dfs.Attr, error) {
	lease := c.begin(ctx, at.Parent)
	if f, known := c.lookup(lease, at); known && f == nil {
		return dfs.Attr{}, dfs.ENOENT
	} else if known {
		return f.attr, nil
	}
	reply, err := session.Ask(ctx, c.link, metapb.MetaClient.Lookup, func(session uint64) *metapb.LookupRequest {
		return &metapb.LookupRequest{Session: session, Parent: uint64(at.Parent), Name: []byte(at.Name), Cred: rpc.CredToProto(cred), Extents: lease != 0}
	})
	if errors.Is(err, dfs.ENOENT) {
		c.put(lease, at, dfs.Attr{}, nil)
	}
	if err != nil {
		return dfs.Attr{}, err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	c.put(lease, at, attr, reply.Extents)
	return attr, c.inOwnSnapshot(&attr)
}

// useSnapshotExtents is useCachedExtents for a file in a snapshot.
func (in *inode) useSnapshotExtents(own *data.Requested) bool {
	f := in.fs.old.file(in.ino)
	if f == nil || f.extents == nil {
		return false
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	own.Of(f.attr.Change)
	own.Load(0, data.Forever, f.extents)
	return in.attr.Change == f.attr.Change
}

// InLeasedSnapshot reports whether a file stays in its snapshot until the Invalidator gets a dfs.SnapshotLease.
func (fs *FS) InLeasedSnapshot(file dfs.Ino) bool {
	return fs.old.file(file) != nil
}
