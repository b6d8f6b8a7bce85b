package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/chunk"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// Times and limits of repair.
const (
	repairIdle     = time.Second      // between requests for work, while there is none
	repairRetry    = 2 * time.Second  // after a first failure
	repairPatient  = time.Minute      // after further failures
	repairWorkers  = 2                // fragments that are restored at once, for each disk
	repairsWanted  = 8                // fragments that the server asks for at once, for each disk
	repairDisksMax = 32               // more disks add no workers, because each worker has buffers
	repairTimeout  = 30 * time.Second // one request to the masters
	sourceTimeout  = 20 * time.Second // for the next bytes of a source, whose disk may hang
	doubtTimeout   = time.Second      // to tell a source that it has failed
	stuckAfter     = 2 * time.Minute  // without progress, while a disk here hangs: some sources may take longer than sourceTimeout
	reportMax      = 4096             // chunks in one report
)

// repairs is the state of repair: what the server has to report of its fragments, and which ones could not be
// restored.
type repairs struct {
	deferred atomic.Bool // the leader has put some losses off

	kick      wait.Kick
	pace      throttle
	exchanges exchanges
	damage    knownDamage

	mu       sync.Mutex
	restored []dfs.ChunkID // restored, and not reported yet
	missing  []dfs.ChunkID
	holed    []dfs.ChunkID        // holes were made, or could not be; not reported yet
	suspects map[dfs.ChunkID]bool // a read of these failed
	failed   map[dfs.ChunkID]repairFailed
	claims   map[dfs.ChunkID]bool // chunks that are being restored, or that will be reported as restored; true: they have been reported
	erased   dfs.ChunkID          // the chunk that is being deleted; 0: none
	scrub    func() *metapb.Scrub // returns the progress of the scrub; nil: none is under way
}

// repairFailed says when to try a fragment again.
type repairFailed struct {
	until time.Time
	wait  time.Duration
}

// repair restores the fragments that the leader says are missing here: written while the server was away,
// assigned by a change of the map, or damaged.
func (s *Server) repair(ctx context.Context) {
	audited, epoch := false, dfs.Epoch(0)
	for ctx.Err() == nil {
		if m := s.Map(); m != nil {
			// Such a jump of the epoch means that the masters were restored from a backup
			// (meta.Restored). Their idea of what is here may be out of date.
			restored := epoch != 0 && m.Epoch >= epoch+dfs.RestoreJump/2
			if m.Epoch != epoch {
				s.repairs.retry() // a source may be back
			}
			audited, epoch = audited && !restored, m.Epoch
			for _, id := range s.repairs.damage.due(m, restored, s.cfg.Now()) {
				s.suspect(id)
			}
		}
		if !audited {
			if audited = s.audit(ctx); !audited {
				wait.For(ctx, repairRetry)
				continue
			}
		}
		s.checkSuspects(ctx)
		work, reclaims, err := s.askRepairs(ctx)
		if err != nil && ctx.Err() == nil {
			s.logger.Debug("the leader has not said what to repair; asking again", "err", err)
		}
		work = slices.DeleteFunc(work, func(r *metapb.RepairsReply_Repair) bool { return !s.repairs.due(dfs.ChunkID(r.Fragment.GetChunk())) })
		s.makeHoles(ctx, reclaims)
		work = s.nextWork(work, s.repairDisks(), time.Now())
		if len(work) > 0 {
			s.restoreAll(ctx, work)
		}
		if len(work)+len(reclaims) > 0 {
			continue
		}
		s.repairs.kick.Wait(ctx, repairIdle)
	}
}

// nextWork returns the part of the work to do before the next request. If repair is slow because programs use
// the server, the part is small: a chunk that becomes endangered then gets its turn soon.
func (s *Server) nextWork(work []*metapb.RepairsReply_Repair, disks int, at time.Time) []*metapb.RepairsReply_Repair {
	if !s.busy.is(at) {
		return work
	}
	urgent := slices.DeleteFunc(slices.Clone(work), func(r *metapb.RepairsReply_Repair) bool { return !endangered(r) })
	if slices.ContainsFunc(urgent, readable) {
		return urgent
	}
	// Unreadable chunks may fail for ever, so other work does not wait for them.
	rest := slices.DeleteFunc(slices.Clone(work), endangered)
	return append(urgent, rest[:min(len(rest), repairWorkers*disks)]...)
}

// readable reports whether the leader knows enough whole fragments for a repair.
func readable(r *metapb.RepairsReply_Repair) bool {
	return len(r.Sources) >= dfs.ChunkID(r.Fragment.Chunk).Layout().Data()
}

// askRepairs reports what was restored and what is missing, and asks the leader for work.
func (s *Server) askRepairs(ctx context.Context) (work []*metapb.RepairsReply_Repair, reclaims []*metapb.RepairsReply_Reclaim, err error) {
	m := &s.repairs
	req := &metapb.RepairsRequest{Server: uint64(s.store.Node()), Wanted: uint32(repairsWanted * s.repairDisks())}
	m.mu.Lock()
	scrub := m.scrub
	restored, missing, holed := m.restored[:min(len(m.restored), reportMax)], m.missing[:min(len(m.missing), reportMax)], m.holed[:min(len(m.holed), reportMax)]
	m.mu.Unlock()
	if scrub != nil {
		req.Scrub = scrub()
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for _, id := range restored {
		req.Have = append(req.Have, uint64(id))
	}
	for _, id := range missing {
		req.Lack = append(req.Lack, uint64(id))
	}
	// A loss that waits for the seal keeps waiting when the disk answers again, or it could overtake the replay.
	req.DiskAway = len(missing) > 0 && (m.deferred.Load() || len(s.store.Condition().Unreadable) > 0 || slices.ContainsFunc(missing, s.store.Unread))
	for _, id := range holed {
		req.Reclaimed = append(req.Reclaimed, uint64(id))
	}
	var reply *metapb.RepairsReply
	err = s.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		reply, err = metapb.NewClusterClient(conn).Repairs(ctx, req)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	s.suspectMisplaced(restored)
	m.deferred.Store(len(reply.Later) > 0)
	m.mu.Lock()
	for _, id := range restored {
		m.claims[id] = true
	}
	m.restored, m.missing, m.holed = slices.Clone(m.restored[len(restored):]), slices.Clone(m.missing[len(missing):]), slices.Clone(m.holed[len(holed):])
	for _, id := range reply.Later {
		if !slices.Contains(m.missing, dfs.ChunkID(id)) {
			m.missing = append(m.missing, dfs.ChunkID(id))
		}
	}
	m.mu.Unlock()
	return slices.DeleteFunc(reply.Repairs, func(r *metapb.RepairsReply_Repair) bool { return r.Fragment == nil }),
		slices.DeleteFunc(reply.Reclaims, func(r *metapb.RepairsReply_Reclaim) bool { return r.Fragment == nil }), nil
}

// suspectMisplaced has fragments checked whose server has got another position while it restored them. A report names no
// position, so the leader takes them for those of the new one.
func (s *Server) suspectMisplaced(reported []dfs.ChunkID) {
	m := s.Map()
	for _, id := range reported {
		if info, ok := s.store.Peek(id); ok && m != nil && m.Buckets > 0 && id.Layout().Data() > 1 {
			if i := slices.Index(m.Home[id.PG(m.Buckets)], s.store.Node()); i >= 0 && i != int(info.Fragment) {
				s.suspect(id)
			}
		}
	}
}

// makeHoles frees the space of dead records.
func (s *Server) makeHoles(ctx context.Context, reclaims []*metapb.RepairsReply_Reclaim) {
	for _, r := range reclaims {
		if ctx.Err() != nil {
			return
		}
		id := dfs.ChunkID(r.Fragment.Chunk)
		var live []chunk.Span
		for pair := range slices.Chunk(r.Live, 2) {
			if len(pair) == 2 {
				live = append(live, chunk.Span{From: pair[0], To: pair[1]})
			}
		}
		err := s.unlessHung(ctx, func(context.Context, func()) error {
			freed, err := s.store.Reclaim(id, r.Fragment.End, live)
			if freed > 0 {
				s.logger.Debug("space of dead records freed", "chunk", id, "bytes", freed)
			}
			return err
		})
		if err != nil && !errors.Is(err, dfs.ENOENT) {
			s.logger.Warn("space of dead records could not be freed", "chunk", id, "err", err)
		}
		s.repairs.mu.Lock()
		s.repairs.holed = append(s.repairs.holed, id)
		s.repairs.mu.Unlock()
	}
}

// restoreAll restores some fragments, or finds that they are whole.
func (s *Server) restoreAll(ctx context.Context, work []*metapb.RepairsReply_Repair) {
	todo := make(chan *metapb.RepairsReply_Repair)
	var wg sync.WaitGroup
	for range min(repairWorkers*s.repairDisks(), len(work)) {
		wg.Go(func() {
			for r := range todo {
				id := dfs.ChunkID(r.Fragment.Chunk)
				err := s.repairs.claim(id)
				if err == nil {
					err = s.unlessHung(ctx, func(ctx context.Context, progress func()) error { return s.restore(ctx, r, progress) })
				}
				s.repairs.note(id, err)
				if err != nil && ctx.Err() == nil {
					s.logger.Warn("fragment could not be restored; trying again later", "chunk", id, "err", err)
				}
			}
		})
	}
	for _, r := range work {
		todo <- r
	}
	close(todo)
	wg.Wait()
}

// due reports whether a fragment may be tried now.
func (m *repairs) due(id dfs.ChunkID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !time.Now().Before(m.failed[id].until)
}

// retry ends the pauses of the fragments that could not be restored.
func (m *repairs) retry() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failed = nil
}

// note keeps the result of a restoration.
func (m *repairs) note(id dfs.ChunkID, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.restored = append(m.restored, id)
		delete(m.failed, id)
		return
	}
	delete(m.claims, id)
	if m.failed == nil {
		m.failed = map[dfs.ChunkID]repairFailed{}
	}
	wait := min(max(2*m.failed[id].wait, repairRetry), repairPatient)
	m.failed[id] = repairFailed{time.Now().Add(wait), wait}
}

// claim keeps a chunk from being deleted, because the server will report it as restored.
func (m *repairs) claim(id dfs.ChunkID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.erased == id {
		return errors.New("its old fragment is being deleted")
	}
	if m.claims == nil {
		m.claims = map[dfs.ChunkID]bool{}
	}
	m.claims[id] = false
	return nil
}

// reporting is called before each report of chunks. The leader's reply takes into account what was
// reported before.
func (m *repairs) reporting() {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.claims, func(_ dfs.ChunkID, reported bool) bool { return reported })
}

// erase deletes a chunk that the leader did not need at the last report. It keeps the chunk if the leader has
// asked for it since.
func (m *repairs) erase(id dfs.ChunkID, remove func(dfs.ChunkID) error) error {
	m.mu.Lock()
	_, claimed := m.claims[id]
	if !claimed {
		m.erased = id
	}
	m.mu.Unlock()
	if claimed {
		return nil
	}
	err := remove(id)
	m.damage.forget(id)
	m.mu.Lock()
	m.erased = 0
	m.mu.Unlock()
	return err
}

// noteMissing notes chunks whose fragments are missing or damaged here.
func (m *repairs) noteMissing(ids ...dfs.ChunkID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.missing = append(m.missing, ids...)
}

// unreported reports whether the leader has yet to hear of a loss. The next report may wait for a long repair.
func (m *repairs) unreported() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.missing) > 0 && !m.deferred.Load()
}

// unlessHung runs fn, which works on one chunk and calls progress after each step. If no step ends for long
// while a disk here hangs, unlessHung returns without fn, so that chunks on other disks do not wait.
func (s *Server) unlessHung(ctx context.Context, fn func(ctx context.Context, progress func()) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var last atomic.Int64
	progress := func() { last.Store(time.Now().UnixNano()) }
	progress()
	done := make(chan error, 1)
	s.wg.Go(func() { done <- fn(ctx, progress) })
	t := time.NewTicker(repairIdle)
	defer t.Stop()
	for {
		select {
		case err := <-done:
			return err
		case now := <-t.C:
			if now.Sub(time.Unix(0, last.Load())) > stuckAfter && len(s.store.Condition().Hung) > 0 {
				return fmt.Errorf("%w: %w", chunk.ErrHung, dfs.EIO)
			}
		}
	}
}

// restore restores one fragment, unless it is here. It calls progress after each step.
func (s *Server) restore(ctx context.Context, r *metapb.RepairsReply_Repair, progress func()) error {
	f := r.Fragment
	id := dfs.ChunkID(f.Chunk)
	pace := func(dir string, n int) error { progress(); return s.paceRepair(ctx, dir, n, endangered(r)) }
	if !s.lacks(f) {
		info, _ := s.store.Peek(id)
		err := s.store.Verify(id, f.End, func(n int) error { return pace(info.Dir, n) })
		s.repairs.damage.note(id, err, true)
		if err == nil || ctx.Err() != nil || errors.Is(err, chunk.ErrHung) {
			return err
		}
	}
	if err := s.rebuild(ctx, r, pace); err != nil {
		return err
	}
	s.repairs.damage.forget(id)
	s.logger.Info("fragment restored", "chunk", id, "fragment", f.Fragment, "bytes", f.End)
	return nil
}

// endangered reports whether a chunk with spare fragments has none left: the next loss would make it
// unreadable.
func endangered(r *metapb.RepairsReply_Repair) bool {
	layout := dfs.ChunkID(r.Fragment.Chunk).Layout()
	return len(r.Sources) <= layout.Data() && layout.Data() < layout.Width()
}

// paceRepair waits until repair may read or write n bytes in a data folder. It yields to programs, unless it is urgent.
func (s *Server) paceRepair(ctx context.Context, dir string, n int, urgent bool) error {
	p, _, _ := s.repairs.pace.of(dir)
	return p.Wait(ctx, time.Now(), n, func() int64 {
		_, rate, _ := s.repairs.pace.of(dir)
		if urgent {
			return rate
		}
		return s.busy.yield(rate)
	})
}

// paceRead limits the verification of a chunk to the rate of repair.
func (s *Server) paceRead(ctx context.Context, id dfs.ChunkID) func(bytes int) error {
	info, _ := s.store.Peek(id)
	return func(n int) error { return s.paceRepair(ctx, info.Dir, n, false) }
}

// repairDisks returns the number of disks for which repair has workers.
func (s *Server) repairDisks() int {
	return s.repairs.pace.disks(min(len(s.store.Dirs()), repairDisksMax))
}

// expected calls fn, page by page, for the fragments that the leader expects here, in the order of their
// chunks and behind a given one.
func (s *Server) expected(ctx context.Context, after dfs.ChunkID, fn func([]*metapb.Fragment) error) error {
	for {
		var reply *metapb.ExpectReply
		call, cancel := context.WithTimeout(ctx, repairTimeout)
		err := s.masters.Call(call, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			reply, err = metapb.NewClusterClient(conn).Expect(ctx, &metapb.ExpectRequest{Server: uint64(s.store.Node()), After: uint64(after)})
			return err
		})
		cancel()
		if err != nil {
			return err
		}
		if err := fn(reply.Fragments); err != nil || reply.Next == 0 {
			return err
		}
		after = dfs.ChunkID(reply.Next)
	}
}

// suspect schedules the verification of a chunk after a failed read.
func (s *Server) suspect(id dfs.ChunkID) {
	m := &s.repairs
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.suspects == nil {
		m.suspects = map[dfs.ChunkID]bool{}
	}
	m.suspects[id] = true
	m.kick.Wake()
}

// checkSuspects verifies the chunks of which reads failed.
func (s *Server) checkSuspects(ctx context.Context) {
	m := &s.repairs
	m.mu.Lock()
	suspects := m.suspects
	m.suspects = nil
	m.mu.Unlock()
	for id := range suspects {
		err := s.expected(ctx, id-1, func(page []*metapb.Fragment) error {
			if len(page) > 0 && dfs.ChunkID(page[0].Chunk) == id {
				s.inspect(ctx, page[0], s.paceRead(ctx, id))
			}
			return errOnce
		})
		if err != nil && !errors.Is(err, errOnce) && ctx.Err() == nil {
			s.suspect(id)
			return
		}
	}
}

// errOnce ends a walk after the first page.
var errOnce = errors.New("that was all that was asked for")

// inspect verifies a fragment that should be here, and has it restored if it is not whole.
func (s *Server) inspect(ctx context.Context, f *metapb.Fragment, pace func(bytes int) error) {
	id := dfs.ChunkID(f.Chunk)
	err := s.unlessHung(ctx, func(ctx context.Context, progress func()) error {
		if s.lacks(f) {
			return fmt.Errorf("it is not here up to %d: %w", f.End, dfs.ENOENT)
		}
		return s.store.Verify(id, f.End, func(n int) error { progress(); return pace(n) })
	})
	s.repairs.damage.note(id, err, true)
	if err != nil && ctx.Err() == nil && !errors.Is(err, chunk.ErrHung) { // if the disk hangs for long, update restores all that it has
		s.logger.Error("fragment damaged; restoring it from other servers", "chunk", id, "err", err)
		s.repairs.noteMissing(id)
		s.repairs.kick.Wake()
	}
}

// dropSurplus frees the space of chunks that have files in two data folders: one folder could not be read for
// a while, and the fragment was restored in the other.
func (s *Server) dropSurplus(ctx context.Context) {
	for list := s.store.Surplus(); len(list) > 0; list = s.store.Surplus() {
		for _, id := range list {
			if s.marks.DeletionsStopped() {
				break
			}
			err := s.store.DropSurplus(id, s.paceRead(ctx, id))
			switch {
			case ctx.Err() != nil:
				return
			case err == nil:
				s.logger.Info("surplus file of a chunk removed", "chunk", id)
			case !errors.Is(err, dfs.ENOENT): // the served file has to be whole first
				s.logger.Warn("surplus file of a chunk not removed yet", "chunk", id, "err", err)
				s.suspect(id)
			}
		}
		if !wait.For(ctx, repairPatient) {
			return
		}
	}
}

// rate returns a setting of the cluster in bytes a second, or own if it is not set.
func (s *Server) rate(name string, own int64) func() int64 {
	return func() int64 { return s.Map().Setting(name, own) }
}
