package server

import (
	"context"
	"errors"

	"dfs/meta/rewrite"
)

// Mover moves the bytes of files.
type Mover = rewrite.Mover

// openMover returns a mover for this cluster.
func (s *Server) openMover(ctx context.Context) (Mover, error) {
	if s.cfg.Mover == nil {
		return nil, errors.New("this master cannot rewrite files")
	}
	masters, err := s.group.MasterAddrs()
	if err != nil {
		return nil, err
	}
	mover, err := s.cfg.Mover(ctx, masters)
	if err != nil {
		return nil, err // callers close each mover that is not nil
	}
	if l := s.leading.Load(); l != nil {
		mover = notedMover{mover, l.copies.Moving()}
	}
	return mover, nil
}

// notedMover is a mover that the copier of the metadata knows of.
type notedMover struct {
	Mover
	done func()
}

func (m notedMover) Close() error {
	defer m.done()
	return m.Mover.Close()
}
