package server

import (
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/disk"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/masterdir"
	"dfs/rpc"
)

// oldSessionsWait is how long a recovered leader waits for the chunk servers with the last fsyncs of the old sessions.
const oldSessionsWait = 30 * time.Second

// endOldSessions ends the sessions from before a recovery, before the leader takes any request.
func endOldSessions(l *leadership) error {
	var sessions []meta.Session
	recovered := false
	err := l.s.node.Read(l.ctx, func(v meta.View) error {
		settings, err := v.Config()
		if recovered = settings[masterdir.RecoveredSetting] != ""; recovered {
			sessions, err = v.Sessions()
		}
		return err
	})
	if err != nil || !recovered {
		return err
	}
	deadline := time.Now().Add(oldSessionsWait)
	var g errgroup.Group
	g.SetLimit(disksAsked)
	for _, x := range sessions {
		g.Go(func() error {
			err := l.replay(l.ctx, x.ID)
			for err != nil && time.Now().Before(deadline) && wait.For(l.ctx, endPause) {
				err = l.replay(l.ctx, x.ID)
			}
			l.log("the last fsyncs of a session from before the recovery cannot be read, and may be lost", err)
			_, err = l.s.propose(l.ctx, &meta.CloseSession{Session: x.ID})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return l.s.carry(l.ctx, &meta.SetConfig{Name: masterdir.RecoveredSetting})
}

// endIfShutOut ends a master for good if another one has said that it is revoked.
func endIfShutOut(s *Server, said error) (ended bool) {
	if !rpc.IsRevoked(said) {
		return false
	}
	s.shutting.Lock()
	defer s.shutting.Unlock()
	s.Fail(errors.Join(masterdir.ErrShutOut, disk.WriteFile(s.cfg.FS, filepath.Join(s.cfg.Dir, masterdir.ShutOutFile), []byte(masterdir.ErrShutOut.Error()+"\n"))))
	s.group.Mute() // it must not vote or lead until its process has ended
	return true
}
