package client

import (
	"errors"
	"fmt"

	"dfs"
	"dfs/rpc"
)

// ErrNotAdmitted matches the error of Dial while the node has no admission to Config.Volume. After a withdrawal, it
// matches the errors of calls, and so does dfs.EACCES.
var ErrNotAdmitted = errNotAdmitted

// Errors of a node that has no admission to its volume.
var (
	errNotAdmitted = errors.New("this node is not admitted to the volume")
	errWithdrawn   = fmt.Errorf("%w: %w", errNotAdmitted, dfs.EACCES)
)

// notAdmitted gives the leader's refusal of a node its names. From then on all calls fail at once, until the leader opens
// a session again.
func notAdmitted(fs *FS, err error) error {
	if !rpc.IsNotAdmitted(err) {
		return err
	}
	if fs.link.current.Load() == nil {
		return errWithdrawn
	}
	if fs.link.revoked.Swap(&errWithdrawn) == nil {
		fs.cfg.Logger.Warn("this node is not admitted to the volume any more, so all calls fail until it is", "volume", fs.cfg.Volume)
		fs.locks.loseAllLocks()
	}
	loseAllWrites(fs) // another node may have the volume by now
	return errWithdrawn
}

// isWithdrawn reports whether the leader has refused the last session, because the node has no admission.
func (k *link) isWithdrawn() bool { return errors.Is(k.revocation(), errNotAdmitted) }
