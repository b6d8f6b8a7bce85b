package fitness

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/reach"
)

// Suspect has a chunk server probed that has failed a call of this master.
func (s *Service) Suspect(server dfs.NodeID) { s.watcher.Suspect(reach.Peer{Server: server}) }

// stranded lists the masters that say that they cannot reach most chunk servers, although this one can. Such a leader could
// not replay the fsyncs of a dead mount.
func (s *Service) stranded(ctx context.Context, m *dfs.ClusterMap) (ids []dfs.NodeID) {
	reports := s.board.current(time.Now())
	for _, x := range s.digest.Load().masters {
		lost := reports[reporter{daemon: x.ID}].peers
		if x.ID != s.cfg.ID && reach.IsCutOff(m, lost) && !reach.IsCutOff(m, s.silentOf(ctx, m, lost)) {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// silentOf returns those of some daemons that are no chunk servers which answer this master.
func (s *Service) silentOf(ctx context.Context, m *dfs.ClusterMap, ids []dfs.NodeID) []dfs.NodeID {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	silent := slices.Clone(ids)
	var wg sync.WaitGroup
	for i, id := range ids {
		if server := m.Server(id); server != nil {
			wg.Go(func() {
				conn, err := s.cfg.Group.Pool().ConnTo(server.Addr, id)
				if err == nil && reach.Echo(ctx, conn, reach.Sizes{Out: reach.LargeBytes, Back: reach.LargeBytes}) == nil {
					silent[i] = 0
				}
			})
		}
	}
	wg.Wait()
	return slices.DeleteFunc(silent, func(id dfs.NodeID) bool { return id == 0 })
}
