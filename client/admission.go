package client

import (
	"errors"
	"fmt"

	"dfs"
	"dfs/rpc"
)

// ErrNotAdmitted matches the error of Dial while the node has no admission to Config.Volume. After a withdrawal, it
// matches the errors of calls, and so does dfs.EACCES.
var ErrNotAdmitted = errors.New("this node is not admitted to the volume")

// notAdmitted gives the leader's refusal of a node its names.
func notAdmitted(err error) error {
	if rpc.IsNotAdmitted(err) {
		return fmt.Errorf("%w: %w", ErrNotAdmitted, dfs.EACCES)
	}
	return err
}
