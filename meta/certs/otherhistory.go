package certs

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
)

// CheckFolder refuses a certificate whose folder may have become another one. A certificate names its folder by the inode
// number, and after a rollback of all servers that number is given out again. So the masters must remember that they have
// signed it. A restore forgets certificates too, but gives out no earlier number again.
func (s *Service) CheckFolder(id uint64, folder dfs.Ino) error {
	if folder == 0 || uint64(folder)/dfs.RestoreJump < uint64(s.group.Map().Epoch)/dfs.RestoreJump {
		return nil
	}
	signed := false
	err := s.group.Node().LocalRead(func(v meta.View) error {
		c, err := certificate(v, id)
		signed = len(c.GetFingerprint()) > 0
		return err
	})
	if err != nil || signed {
		return s.group.Failure(err)
	}
	return status.Error(codes.FailedPrecondition, "the cluster was rolled back to before this certificate, so its folder may be another one now: "+
		"remove it from /etc/dfs or ~/.config/dfs, and join with a new token of 'dfs auth token'")
}
