package server

import (
	"context"
	"path/filepath"
	"slices"

	"dfs/proto/chunkpb"
)

// ExpireBackups removes copies of the metadata. Only the leader knows that other servers have newer ones.
func (s *Server) ExpireBackups(ctx context.Context, req *chunkpb.ExpireBackupsRequest) (*chunkpb.ExpireBackupsReply, error) {
	if err := s.fromMaster(ctx); err != nil {
		return nil, err
	}
	for _, dir := range s.store.Dirs() {
		if err := s.expireBackups(s.backupFolder(dir), req.Names); err != nil {
			return nil, err
		}
	}
	return &chunkpb.ExpireBackupsReply{}, nil
}

func (s *Server) expireBackups(shelf *backupFolder, expired []string) error {
	shelf.mu.Lock()
	defer shelf.mu.Unlock()
	shelf.verified = nil
	names, err := backupFiles(shelf.FS, shelf.Dir, backupSuffix)
	for _, name := range names {
		if err == nil && slices.Contains(expired, name) {
			err = shelf.FS.Remove(filepath.Join(shelf.Dir, name))
		}
	}
	if err == nil {
		s.sweepPieces(shelf, nil)
	}
	return err
}
