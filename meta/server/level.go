package server

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/internal/wait"
	"dfs/meta"
)

// levelEvery is the time between looks whether all masters understand a higher level.
const levelEvery = time.Second

// program is the program of a master, as the master reports it.
type program struct {
	level   uint32 // 0: an old version that does not report it, and has level 1
	version string
}

// admits refuses a master that would not understand the state.
func (s *Server) admits(m meta.Master, p program) error {
	var needs uint32
	var by string
	err := s.node.LocalRead(func(v meta.View) (err error) {
		needs, by, err = v.Level()
		return err
	})
	if err != nil || max(p.level, 1) >= needs {
		return err
	}
	return status.Errorf(codes.PermissionDenied, "master %s runs dfs %q, which knows format level %d, and the metadata has level %d: install dfs %q or a later version there",
		m.Name, p.version, max(p.level, 1), needs, by)
}

// raiseLevel raises the level of the state to one that all masters understand, up to meta.BaseLevel.
func (l *leadership) raiseLevel() {
	most := min(l.s.cfg.Level, meta.BaseLevel)
	for l.s.node.Level() < most && wait.For(l.ctx, levelEvery) {
		l.log("cannot raise the format level", l.raiseOnce(l.ctx, most))
	}
}

// need raises the level of the state for something that is about to be used.
func (l *leadership) need(ctx context.Context, level uint32) error {
	if l.s.node.Level() >= level {
		return nil
	}
	if err := l.raiseOnce(ctx, level); err != nil {
		return err
	}
	if has := l.s.node.Level(); has < level {
		return status.Error(codes.FailedPrecondition, (&meta.LevelError{Needs: level, Has: has}).Error())
	}
	return nil
}

// raiseOnce raises the level as far as all masters understand it, to most at most.
func (l *leadership) raiseOnce(ctx context.Context, most uint32) error {
	l.levelMu.Lock()
	defer l.levelMu.Unlock()
	s := l.s
	peers, _, err := s.node.Peers(ctx)
	if err != nil {
		return err
	}
	level := most
	for _, p := range peers {
		level = min(level, s.transport.levelOf(p.ID))
	}
	if level <= s.node.Level() || level > meta.BaseLevel && level < most { // a refused use must not end the way back
		return nil
	}
	if err := s.carry(ctx, &meta.SetLevel{Level: level, Program: s.cfg.Version}); err != nil {
		return err
	}
	s.logger.Info("the metadata has a new format level: older versions of dfs cannot read it from now on", "level", level)
	return nil
}
