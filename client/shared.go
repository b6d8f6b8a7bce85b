package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"

	"dfs"
	"dfs/client/cache"
	"dfs/client/diskcache"
	"dfs/client/internal/budget"
	"dfs/internal/disk"
	"dfs/rpc"
)

// Shared is memory and a disk cache for all clients of one cluster in a process. It is safe for concurrent use.
//
// The caches of bytes know records, not files. A client finds bytes there only by an extent, which the leader gives to no
// session that may not read the file. Names, attributes and extents stay with each client.
type Shared struct {
	cfg   SharedConfig
	dirty *budget.Shared
	cache *cache.Cache

	mu       sync.Mutex
	metadata map[*FS]int64 // +checklocks:mu — bytes that each client uses
	used     int64         // +checklocks:mu — their sum

	starting sync.Mutex       // held while the disk cache starts
	cluster  dfs.ClusterID    // +checklocks:starting
	disk     *diskcache.Cache // +checklocks:starting
	joined   bool             // +checklocks:starting
}

// SharedConfig bounds what all clients use together. The fields are those of Config.
type SharedConfig struct {
	DirtyBytes, CacheBytes, MetadataBytes int64

	DiskCache      string
	DiskCacheBytes int64
	Logger         *slog.Logger
}

// NewShared returns the memory for Config.Shared. Close it after its clients.
func NewShared(cfg SharedConfig) *Shared {
	cfg.CacheBytes, cfg.MetadataBytes = cmp.Or(cfg.CacheBytes, cacheBytesDefault), cmp.Or(cfg.MetadataBytes, metadataBytesDefault)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Shared{cfg: cfg, dirty: budget.NewShared(cmp.Or(cfg.DirtyBytes, dirtyBytesDefault)), cache: cache.New(cfg.CacheBytes, rpc.Free), metadata: map[*FS]int64{}}
}

// Close ends the disk cache.
func (s *Shared) Close() {
	s.starting.Lock()
	defer s.starting.Unlock()
	if s.disk != nil {
		s.disk.Close()
	}
}

// SharedStats is the use of a Shared, in bytes.
type SharedStats struct{ Dirty, Cache, Metadata int64 }

// Stats returns the present use.
func (s *Shared) Stats() SharedStats {
	st := SharedStats{Dirty: s.dirty.InUse(), Cache: s.cache.Stats().Bytes}
	s.mu.Lock()
	defer s.mu.Unlock()
	st.Metadata = s.used
	return st
}

// join takes in a client that knows its cluster, and returns the disk cache; nil if there is none.
func (s *Shared) join(ctx context.Context, cluster dfs.ClusterID) (*diskcache.Cache, error) {
	s.starting.Lock()
	defer s.starting.Unlock()
	if !s.joined && s.cfg.DiskCache != "" {
		s.disk = diskcache.Start(context.WithoutCancel(ctx), diskcache.Config{
			FS: disk.OS(), Dir: s.cfg.DiskCache, Cluster: cluster, Bytes: s.cfg.DiskCacheBytes, Logger: s.cfg.Logger,
		})
	}
	if s.joined && cluster != s.cluster { // the same numbers name other chunks there
		return nil, fmt.Errorf("this process caches bytes of cluster %v, and the masters are of %v: restart it", s.cluster, cluster)
	}
	s.cluster, s.joined = cluster, true
	return s.disk, nil
}

// share notes how much metadata a client has, and returns how much it may have. That is what the other clients leave, but
// an equal part at least. So a client above its part shrinks when another one needs the memory.
func (s *Shared) share(fs *FS, used int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used += used - s.metadata[fs]
	s.metadata[fs] = used
	return max(s.cfg.MetadataBytes-(s.used-used), s.cfg.MetadataBytes/int64(len(s.metadata)), metadataBytesMin/4)
}

// leave forgets a client that has stopped.
func (s *Shared) leave(fs *FS) {
	fs.memory.Leave()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= s.metadata[fs]
	delete(s.metadata, fs)
}

// shareMetadata sets the bound of a client's metadata anew.
func shareMetadata(fs *FS) {
	bound, used := cmp.Or(fs.cfg.MetadataBytes, metadataBytesDefault), fs.leases.Counts().Bytes+fs.extents.Used.Load()
	if fs.cfg.MetadataBytes == 0 && fs.cfg.MetadataBound != nil {
		bound = max(fs.cfg.MetadataBound(used), metadataBytesMin)
	}
	if s := fs.cfg.Shared; s != nil {
		bound = min(bound, s.share(fs, used))
	}
	fs.leases.Metadata.Store(bound)
	fs.extents.Bound(extentShare(bound))
}

// HasSharedCaches reports whether a client has Config.Shared.
func (fs *FS) HasSharedCaches() bool { return fs.cfg.Shared != nil }
