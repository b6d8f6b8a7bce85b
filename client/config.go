package client

import (
	"fmt"
	"log/slog"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/client/journal"
	"dfs/internal/clock"
	"dfs/internal/disk"
	"dfs/rpc"
)

// Config says how to reach a cluster, and bounds what a client uses.
type Config struct {
	Masters    []string            // host:port of some masters
	Host       string              // this machine's name in the cluster: the nearest replica is on the same host
	Mountpoint string              // shown in lists of sessions
	Version    string              // of the program, shown there too
	Restrict   dfs.Restrictions    // what the masters refuse to this client
	OpTimeout  time.Duration       // how long an operation waits for the cluster; 0 is 60 s
	DirtyBytes int64               // bound of uncommitted bytes in memory; 0 is 64 MiB
	CacheBytes int64               // bound of the cache of bytes that were read; 0 is 128 MiB
	Logger     *slog.Logger        // nil: none
	Dialer     rpc.Dialer          // nil: TCP
	Keys       *auth.Ring          // certificates; nil: those of this user and machine
	Token      *auth.Token         // admits the client to a cluster with certificates; nil: none
	OnKeys     func()              // called when FS.Keys has changed; may be nil
	OnPending  func(bool)          // called when the first change of names or attributes is queued, and when none is left; may be nil, must not block
	Atime      AtimePolicy         // which reads set the access time
	NoDirAtime bool                // reads of folders never do
	Clock      clock.Clock         // for leases; nil: the machine's; for tests
	Now        func() time.Time    // wall clock; nil: the machine's; for tests
	OnLoss     func()              // called when a takeover finds writes, locks or open files lost; may be nil
	OnSession  func(dfs.SessionID) // called with each session before it is used; may be nil

	MetadataBytes int64 // bound of the cache of names, attributes and extents, about; 0 is 64 MiB
	NoShortNames  bool  // the hidden folders have only their long names

	// MetadataBound takes the place of a MetadataBytes of 0, for a cache that grows and shrinks with the free memory. It gets the
	// bytes in use, and returns the bound. It is called often, and must not block. It may be nil.
	MetadataBound func(used int64) int64

	DiskCache      string  // a folder for a cache of bytes that were read, which outlives the client; empty: none
	DiskCacheBytes int64   // its bound; 0 is half of the free space
	Disk           disk.FS // nil: the machine's; for tests

	// Shared has the caches of bytes, in place of CacheBytes and DiskCache. It bounds the sums of DirtyBytes and MetadataBytes.
	Shared  *Shared
	Journal *journal.Journal // keeps what the cluster does not have yet for the next process: see Estate; nil: none

	RestAfter time.Duration // an unused client returns its leases after so long, and sends few heartbeats; 0 is 2 min, negative is never
	Gateway   bool          // the client wants a certificate of the role s3

	// Volume names a volume that the node of Keys is admitted to: its id, or a path from the folder of the node's controller.
	// The client then sees only that volume, and FS.Root is its top.
	Volume string
}

// Defaults and limits of Config.
const (
	opTimeoutDefault     = time.Minute
	dirtyBytesDefault    = 64 << 20
	dirtyBytesMin        = 4 << 20
	cacheBytesDefault    = 128 << 20
	metadataBytesDefault = 64 << 20
	metadataBytesMin     = 1 << 20
)

func (c *Config) complete() error {
	if c.OpTimeout == 0 {
		c.OpTimeout = opTimeoutDefault
	}
	if c.DirtyBytes == 0 {
		c.DirtyBytes = dirtyBytesDefault
	}
	if c.Shared != nil {
		c.CacheBytes, c.DiskCache = min(c.Shared.cfg.CacheBytes, cacheBytesDefault), "" // which bounds read-ahead
	}
	if c.CacheBytes == 0 {
		c.CacheBytes = cacheBytesDefault
	}
	if c.RestAfter == 0 {
		c.RestAfter = restAfterDefault
	}
	if c.Clock == nil {
		c.Clock = clock.Boot
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	switch {
	case len(c.Masters) == 0:
		return rpc.ErrNoMasters
	case c.Volume != "" && c.Keys == nil:
		return fmt.Errorf("volume %.100q: needs the keys of a node", c.Volume)
	case c.OpTimeout < 0:
		return fmt.Errorf("operation timeout %v: must be positive", c.OpTimeout)
	case c.DirtyBytes < dirtyBytesMin:
		return fmt.Errorf("%d bytes for uncommitted writes: want at least %d", c.DirtyBytes, dirtyBytesMin)
	case c.MetadataBytes != 0 && c.MetadataBytes < metadataBytesMin:
		return fmt.Errorf("%d bytes for names and attributes: want at least %d", c.MetadataBytes, metadataBytesMin)
	case c.DiskCacheBytes < 0:
		return fmt.Errorf("%d bytes of disk cache: must not be negative", c.DiskCacheBytes)
	case c.CacheBytes < 0:
		return fmt.Errorf("%d bytes of cache: must not be negative", c.CacheBytes)
	}
	return nil
}

func (c *Config) reportLoss() {
	if c.OnLoss != nil {
		c.OnLoss()
	}
}
