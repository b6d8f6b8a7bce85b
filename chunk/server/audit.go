package server

import (
	"context"
	"time"

	"dfs"
	"dfs/chunk"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// auditOpens is how many files the audit opens in a second, for each disk. A hard disk can do five times as many.
const auditOpens = 20

// short reports whether a fragment of the store cannot serve as the expected one, as far as that is known.
func short(info chunk.Info, f *metapb.Fragment) bool {
	cut := info.CutAt != 0 && info.CutAt+dfs.PageBytes <= f.End // the last record may end within its page
	return info.Failing || cut || !info.Unopened &&
		(info.Damaged || info.End < f.End || info.Fragment != f.Fragment && info.Chunk.Layout().Data() > 1)
}

// lacks reports whether a fragment is missing or damaged, as far as the store knows without reading its records.
func (s *Server) lacks(f *metapb.Fragment) bool {
	id := dfs.ChunkID(f.Chunk)
	info, ok := s.store.Stat(id)
	if info.Starved != nil || info.Damaged && !info.Failing && s.store.Hung(id) != nil {
		return false // the store may just be unable to open it
	}
	return !ok || short(info, f)
}

// audit compares the fragments that the leader expects here with those in the store. It opens no file, so repair can
// begin soon. The files that the store has not opened yet are compared afterwards. It returns false if the leader did
// not answer.
func (s *Server) audit(ctx context.Context) bool {
	more := false
	err := s.expected(ctx, 0, func(page []*metapb.Fragment) error {
		more = len(s.auditNames(page)) > 0 || more
		return nil
	})
	if err != nil && ctx.Err() == nil {
		s.logger.Debug("fragments could not be compared with the leader's list; trying again", "err", err)
	}
	if err == nil && more {
		s.wg.Go(func() { s.auditFiles(ctx) })
	}
	return err == nil
}

// auditNames has the fragments restored that the store is known to lack. It returns those that are not opened yet.
func (s *Server) auditNames(page []*metapb.Fragment) (unopened []*metapb.Fragment) {
	var lost []dfs.ChunkID
	for _, f := range page {
		switch info, ok := s.store.Peek(dfs.ChunkID(f.Chunk)); {
		case !ok || short(info, f):
			lost = append(lost, dfs.ChunkID(f.Chunk))
		case info.Unopened:
			unopened = append(unopened, f)
		}
	}
	s.found(lost...)
	return unopened
}

// auditFiles opens the expected fragments that no request has opened, slowly. So it finds a damaged header or a short
// file in hours, where the scrub takes days.
func (s *Server) auditFiles(ctx context.Context) {
	after := dfs.ChunkID(0)
	each := func(page []*metapb.Fragment) error {
		for _, f := range s.auditNames(page) {
			if !wait.For(ctx, time.Second/time.Duration(auditOpens*max(len(s.store.Dirs()), 1))) {
				return ctx.Err()
			}
			after = dfs.ChunkID(f.Chunk)
			if _, still := s.store.Peek(after); still && s.lacks(f) { // else it was deleted meanwhile
				s.found(after)
			}
		}
		return nil
	}
	for s.expected(ctx, after, each) != nil && wait.For(ctx, repairRetry) {
	}
}

// found has fragments restored that the audit has found missing or damaged.
func (s *Server) found(lost ...dfs.ChunkID) {
	if len(lost) > 0 {
		s.logger.Warn("fragments missing or damaged; restoring them from other servers", "fragments", len(lost), "one_is_of", lost[0])
		s.repairs.noteMissing(lost...)
		s.repairs.kick.Wake()
	}
}
