package server

import (
	"context"
	"path/filepath"
	"slices"

	"dfs/internal/pieces"
	"dfs/proto/chunkpb"
)

// ExpireBackups removes copies of the metadata. Only the leader knows that other servers have newer ones.
func (s *Server) ExpireBackups(ctx context.Context, req *chunkpb.ExpireBackupsRequest) (*chunkpb.ExpireBackupsReply, error) {
	if err := s.fromMaster(ctx); err != nil {
		return nil, err
	}
	s.backups.mu.Lock()
	defer s.backups.mu.Unlock()
	s.backups.verified = nil
	for _, dir := range s.store.Dirs() {
		shelf := pieces.Shelf{FS: s.disk(), Dir: filepath.Join(dir, backupsDir)}
		names, err := backupFiles(shelf.FS, shelf.Dir, backupSuffix)
		for _, name := range names {
			if err == nil && slices.Contains(req.Names, name) {
				err = shelf.FS.Remove(filepath.Join(shelf.Dir, name))
			}
		}
		if err != nil {
			return nil, err
		}
		s.sweepPieces(shelf, nil)
	}
	return &chunkpb.ExpireBackupsReply{}, nil
}
