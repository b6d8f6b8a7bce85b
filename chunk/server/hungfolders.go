package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"dfs/chunk"
	"dfs/internal/wait"
)

// startPatience is how long a start waits for one disk. It is generous, because disks are busy during a boot, and the
// data of a disk that is left out is rebuilt at once.
const startPatience = 40 * time.Second

// ErrDiskBack ends a server that has started without a disk, once that disk answers, or whose data folder was rolled back.
// The caller starts it again.
var ErrDiskBack = errors.New("a disk that hung at the start answers now, or a data folder was rolled back")

// awaitHungFolders ends the server with ErrDiskBack. The server goes on while a disk in use hangs, because it could not
// close that one.
func (s *Server) awaitHungFolders(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-s.diskBack:
	}
	for len(s.store.Condition().Hung) > 0 {
		if !wait.For(ctx, time.Second) {
			return
		}
	}
	s.Fail(ErrDiskBack)
}

// CloseForRestart follows ErrDiskBack, and returns the configuration for the next start.
func (s *Server) CloseForRestart(cfg Config) (Config, error) {
	cfg.hanging = slices.DeleteFunc(slices.Clone(s.cfg.Dirs), func(dir string) bool { _, is := s.answered.Load(dir); return is })
	return cfg, s.Close()
}

// hungFolders returns the data folders whose disks do not answer, with the reason. So one such disk does not keep the
// others out of the cluster.
func (s *Server) hungFolders() (hung map[string]error) {
	if len(s.cfg.Dirs) < 2 {
		return nil
	}
	hung, answers := map[string]error{}, make(chan string, len(s.cfg.Dirs))
	decided := make(chan struct{})
	defer close(decided)
	for _, dir := range s.cfg.Dirs {
		hung[dir] = fmt.Errorf("its disk has not answered for %v, and is left out until it does", startPatience)
		go func() { // no call can interrupt it
			chunk.Touch(s.disk(), dir)
			s.answered.Store(dir, true)
			answers <- dir
			<-decided
			// A disk that only fails or crawls would be left out again at each start.
			if began := time.Now(); hung[dir] != nil && chunk.Touch(s.disk(), dir) && time.Since(began) < startPatience/2 {
				s.diskBack.Wake()
			}
		}()
	}
	all, slow, late := len(hung), time.After(startPatience/8), time.After(startPatience)
	brief := time.After(time.Second) // for the disks that hung at the last start too
	isNew := func(dir string) bool { return hung[dir] != nil && !slices.Contains(s.cfg.hanging, dir) }
	for len(hung) > 0 && late != nil && (brief != nil || slices.ContainsFunc(s.cfg.Dirs, isNew)) {
		select {
		case <-brief:
			brief = nil
		case dir := <-answers:
			delete(hung, dir)
		case <-slow:
			s.logger.Warn("the start waits for disks that do not answer", "dirs", slices.Sorted(maps.Keys(hung)), "at most", startPatience)
		case <-late:
			late = nil
			for dir := range hung {
				s.logger.Error("disk does not answer", "dir", dir, "for", startPatience)
			}
			if len(hung) == all { // the cause is not one disk
				return nil
			}
		}
	}
	return hung
}
