package server

import (
	"crypto/subtle"
	"os"

	"dfs/rpc"
)

// serveFiles hands out fragment files to clients on this machine, which then read them directly (see
// client/fetch/direct.go). Clients send read requests if this fails, so a failure is no error.
func (s *Server) serveFiles() {
	if s.cfg.FS != nil || s.cfg.Dialer != nil {
		return // the disk or the network is in memory
	}
	files, err := rpc.ServeFilesToAll(rpc.FragmentFiles(s.store.Cluster(), s.store.Node()), s.openFile, s.openForStranger)
	if err != nil {
		s.logger.Info("fragment files cannot be handed out; clients on this machine read over the network", "err", err)
		return
	}
	s.files = files
}

// openForStranger is openFile for a process of another user, which needs the secret in an open cluster too.
func (s *Server) openForStranger(key []byte) (*os.File, error) {
	if subtle.ConstantTimeCompare(key[max(0, len(key)-len(s.secret)):], s.secret[:]) != 1 {
		return nil, errNoSecret
	}
	return s.openFile(key)
}

func (s *Server) openFile(key []byte) (*os.File, error) {
	key, err := s.cutSecret(key)
	if err != nil {
		return nil, err
	}
	id, fragment, err := rpc.ParseFragmentKey(key)
	if err != nil {
		return nil, err
	}
	path, err := s.store.Path(id, fragment)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
