package client

import (
	"dfs/internal/reach"
	"dfs/proto/metapb"
)

// newWatcher returns the part of a client that reports the daemons which it cannot reach.
func newWatcher(fs *FS) *reach.Watcher {
	return reach.NewWatcher(reach.Config{
		Pool: fs.pool, Logger: fs.cfg.Logger, Map: fs.cluster.Load, Masters: fs.masters.Addrs, Finder: fs.masters,
		Self: func() *metapb.ReportPeersRequest {
			req := &metapb.ReportPeersRequest{Host: fs.cfg.Host}
			if s := fs.session.Load(); s != nil {
				req.Mount = uint64(s.id)
			}
			return req
		},
	})
}
