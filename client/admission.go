package client

import (
	"dfs/client/internal/session"
	"dfs/rpc"
)

// ErrNotAdmitted matches the error of Dial while the node has no admission to Config.Volume. After a withdrawal, it
// matches the errors of calls, and so does dfs.EACCES.
var ErrNotAdmitted = session.ErrNotAdmitted

// notAdmitted gives the leader's refusal of a node its names. From then on all calls fail at once, until the leader opens
// a session again.
func notAdmitted(fs *FS, err error) error {
	if !rpc.IsNotAdmitted(err) {
		return err
	}
	if fs.link.Current.Load() == nil {
		return session.ErrWithdrawn
	}
	if fs.link.Revoked.Swap(&session.ErrWithdrawn) == nil {
		fs.cfg.Logger.Warn("this node is not admitted to the volume any more, so all calls fail until it is", "volume", fs.cfg.Volume)
		fs.locks.LoseAllLocks()
	}
	loseAllWrites(fs) // another node may have the volume by now
	return session.ErrWithdrawn
}
