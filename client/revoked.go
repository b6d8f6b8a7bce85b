package client

import (
	"dfs"
	"dfs/rpc"
)

// IsRevoked reports whether a call has failed because an admin has revoked the client's certificate.
func IsRevoked(err error) bool { return rpc.IsRevoked(err) }

// isFinal reports whether a loop that tries for ever must give up after err.
func isFinal(err error) bool { return rpc.IsVerdict(err) || IsRevoked(err) }

// GiveUp is called after each heartbeat that fails because the certificate is revoked. It ends all leases, and
// discards what programs have written since: it cannot reach the servers, and programs and an unmount would wait for
// it.
func (fs *FS) giveUp(err error) {
	if fs.link.Revoked.Swap(&err) == nil {
		fs.cfg.Logger.Error("an admin has revoked the certificate of this client, so all calls fail: unmount, and mount again with a token of 'dfs auth token'")
		fs.leases.Detach()
		fs.kernel.InvalidateAll()
		fs.locks.LoseAllLocks()
		if c := fs.DiskCache(); c != nil {
			fs.life.Tasks.Go(func() {
				if err := c.Drop(fs.ctx); err != nil {
					fs.cfg.Logger.Error("cannot empty the disk cache: remove its folder", "dir", fs.cfg.DiskCache, "err", err)
				}
			})
		}
	}
	loseAllWrites(fs)
}

// loseAllWrites discards the uncommitted bytes of a client that the servers refuse.
func loseAllWrites(fs *FS) {
	lost := 0
	for _, in := range fs.snapshot() {
		if in.loseLateWrites(dfs.EIO) {
			lost++
		}
	}
	if lost > 0 {
		fs.cfg.Logger.Error("writes are lost, because the client lost its rights before they were on the servers", "files", lost)
	}
}
