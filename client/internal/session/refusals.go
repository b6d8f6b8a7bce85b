package session

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/rpc"
)

// Errors of a node that has no admission to its volume.
var (
	ErrNotAdmitted = errors.New("this node is not admitted to the volume")
	ErrWithdrawn   = fmt.Errorf("%w: %w", ErrNotAdmitted, dfs.EACCES)
)

// IsWithdrawn reports whether the leader has refused the last session, because the node has no admission.
func (k *Link) IsWithdrawn() bool { return errors.Is(k.Revocation(), ErrNotAdmitted) }

// Revocation returns why no daemon takes requests of this client any more; nil: they do.
func (k *Link) Revocation() error {
	if err := k.Revoked.Load(); err != nil {
		return *err
	}
	return nil
}

// RetryAfter waits until a loop that works for ever tries again after err. d is the usual pause.
func (k *Link) RetryAfter(err error, d time.Duration) {
	if rpc.IsRevoked(err) || errors.Is(err, ErrNotAdmitted) {
		d = max(d, time.Second)
	}
	k.life.Sleep(d)
}

// ErrOtherHistory ends a client whose masters have gone back to old folders.
var ErrOtherHistory = fmt.Errorf("the masters' folders were exchanged, so inode numbers name other files now: mount again: %w", dfs.ESTALE)

// IsOfOtherHistory reports whether all calls fail with ErrOtherHistory.
func (k *Link) IsOfOtherHistory() bool { return errors.Is(k.Revocation(), ErrOtherHistory) }

// ErrWithheld takes the place of a wait for one file during a takeover.
var ErrWithheld = fmt.Errorf("the last fsyncs of the file are on chunk servers that do not answer: %w", dfs.EIO)

// PauseAfter returns the pause after a failed heartbeat. A refusal comes at once, and would come again.
func PauseAfter(err error) time.Duration {
	if status.Code(err) == codes.PermissionDenied {
		return time.Second
	}
	return BeatPause
}
