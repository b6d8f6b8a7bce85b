package server

import (
	"time"

	"dfs/meta/check"
	"dfs/meta/copies"
	"dfs/meta/errand"
	"dfs/meta/query"
	"dfs/meta/quota"
	"dfs/meta/rewrite"
	"dfs/proto/metapb"
)

// errands serves what the leader leaves to this master.
type errands struct {
	metapb.UnsafeErrandServer
	*copies.Maker
	check.Rows
	check.Trees
	quota.Counter
	errand.Progress
	rewrite.Ager
}

func newErrands(s *Server) errands {
	every := func() time.Duration { return s.duration("backup-every", s.cfg.BackupEvery) }
	cfg := copies.Config{FS: s.cfg.FS, Dir: s.cfg.Dir, Version: s.cfg.Version, Logger: s.logger, Every: every, Pause: s.cfg.DropWait}
	return errands{
		Maker: copies.NewMaker(s.group, cfg), Rows: check.Rows{Group: s.group}, Progress: errand.Progress{Group: s.group},
		Ager:    rewrite.Ager{Group: s.group, Open: s.openMover},
		Trees:   check.Trees{Group: s.group, Scan: errand.NewScan[*metapb.TreeRowsReply](s.ctx, s.wg.Go)},
		Counter: quota.Counter{Group: s.group, Scan: errand.NewScan[query.Count](s.ctx, s.wg.Go)},
	}
}
