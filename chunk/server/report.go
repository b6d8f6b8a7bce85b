package server

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/chunk"
	"dfs/internal/wait"
	"dfs/placement"
	"dfs/proto/metapb"
)

// Times and bounds of reports.
const (
	reportInterval = 10 * time.Second // between rounds
	reportPage     = 4096             // chunks or digests in one report
	reportTimeout  = 30 * time.Second // one report
	compareRounds  = 360              // between comparisons of digests: an hour
)

// reporter finds the chunks that the leader does not need, and deletes them. It deletes a chunk only if it has reported
// the chunk, and the reply frees it.
//
// It reports a chunk that is new, that the leader has dropped, or whose group has left this server. It repeats that until
// the leader frees the chunk, or has it on record here. Digests find what all this has missed.
type reporter struct {
	store  reportedStore
	logger *slog.Logger
	theMap func() *dfs.ClusterMap
	send   func(context.Context, *metapb.ReportChunksRequest) (*metapb.ReportChunksReply, error)
	erase  func(dfs.ChunkID) error // may keep a chunk that the leader has asked for since the report

	next    []dfs.ChunkID            // to report in this round
	waiting map[dfs.ChunkID]struct{} // to report again
	m       *dfs.ClusterMap          // of this round; nil before the first one
	own     map[dfs.PG]bool          // groups with this server in their home, by m

	listsAll bool   // the leader is of a version without notices
	serial   uint64 // of the last reply with notices
	rounds   int    // until the next comparison
}

// reportedStore is what a reporter needs of a chunk.Store.
type reportedStore interface {
	Node() dfs.NodeID
	Chunks() []dfs.ChunkID
	Has(dfs.ChunkID) bool
	TakeAdded() (added []dfs.ChunkID, whole bool)
}

// report deletes the chunks that the masters do not need, until ctx ends.
func (s *Server) report(ctx context.Context) {
	r := &reporter{
		store: s.store, logger: s.logger, theMap: s.Map, waiting: map[dfs.ChunkID]struct{}{},
		erase: func(id dfs.ChunkID) error { return s.repairs.erase(id, s.store.Delete) },
		send: func(ctx context.Context, req *metapb.ReportChunksRequest) (reply *metapb.ReportChunksReply, err error) {
			ctx, cancel := context.WithTimeout(ctx, reportTimeout)
			defer cancel()
			s.repairs.reporting()
			err = s.masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				reply, err = metapb.NewClusterClient(conn).ReportChunks(ctx, req)
				return err
			})
			return reply, err
		},
	}
	for {
		if err := r.round(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("chunks could not be reported to the masters; trying again", "err", err)
		}
		if !wait.For(ctx, s.cfg.ReportInterval) {
			return
		}
	}
}

// round sends at least one report, by which the leader also knows that this server has found it.
func (r *reporter) round(ctx context.Context) error {
	r.rounds--
	r.followMap()
	if r.takeAdded(); r.listsAll {
		r.next = r.store.Chunks()
	}
	// Many chunks may wait for days, for instance after a restore. So only a page that frees something is followed by another.
	for more := true; more; {
		before := len(r.waiting)
		r.takeWaiting(reportPage)
		freed, err := r.flush(ctx)
		if err != nil {
			return err
		}
		more = before > reportPage && freed > 0 && len(r.waiting) < before
	}
	if r.rounds > 0 || r.listsAll || r.m == nil || r.serial == 0 {
		return nil
	}
	r.rounds = compareRounds
	err := r.compare(ctx)
	if err != nil {
		r.rounds = 0
	}
	return err
}

// takeAdded has the new chunks reported.
func (r *reporter) takeAdded() {
	added, whole := r.store.TakeAdded()
	if r.next = append(r.next, added...); !whole {
		r.rounds = 0
	}
}

// takeWaiting has some of the waiting chunks reported. Each call begins at a random one.
func (r *reporter) takeWaiting(most int) {
	for id := range r.waiting {
		if most--; most < 0 {
			return
		}
		r.next = append(r.next, id)
		delete(r.waiting, id)
	}
}

// followMap has the chunks of the groups reported that have left this server.
func (r *reporter) followMap() {
	m := r.theMap()
	if m == nil || m == r.m || m.Buckets == 0 {
		return
	}
	own, self := map[dfs.PG]bool{}, r.store.Node()
	for pg, home := range m.Home {
		if slices.Contains(home, self) {
			own[pg] = true
		}
	}
	left := r.m != nil && r.m.Buckets != m.Buckets
	for pg := range r.own {
		left = left || !own[pg]
	}
	if r.m, r.own = m, own; left {
		r.next = append(r.next, slices.DeleteFunc(r.store.Chunks(), r.isOwn)...)
	}
}

func (r *reporter) isOwn(id dfs.ChunkID) bool { return r.m != nil && r.own[id.PG(r.m.Buckets)] }

// compare reports all chunks of the groups in which this server has other chunks than the leader.
func (r *reporter) compare(ctx context.Context) error {
	// The digests leave out what the leader may not have on record. So settle as much as possible first.
	r.takeAdded()
	r.takeWaiting(len(r.waiting))
	if _, err := r.flush(ctx); err != nil {
		return err
	}
	chunks := r.store.Chunks()
	digests := map[dfs.PG]placement.Digest{}
	for _, id := range chunks {
		switch _, waits := r.waiting[id]; {
		case waits:
		case !r.isOwn(id):
			r.next = append(r.next, id)
		default:
			pg := id.PG(r.m.Buckets)
			d := digests[pg]
			d.Add(id)
			digests[pg] = d
		}
	}
	differ := map[dfs.PG]bool{}
	for groups := range slices.Chunk(slices.Sorted(maps.Keys(digests)), reportPage) {
		req := &metapb.ReportChunksRequest{}
		for _, pg := range groups {
			req.Digests = append(req.Digests, &metapb.GroupDigest{Group: uint32(pg), Digest: uint64(digests[pg])})
		}
		reply, err := r.exchange(ctx, req)
		if err != nil {
			return err
		}
		for _, pg := range reply.Differ {
			differ[dfs.PG(pg)] = true
		}
	}
	r.next = append(r.next, slices.DeleteFunc(chunks, func(id dfs.ChunkID) bool { return !differ[id.PG(r.m.Buckets)] })...)
	if len(r.next) == 0 {
		return nil
	}
	_, err := r.flush(ctx)
	return err
}

// flush reports the chunks in next, and those that the replies add. It returns how many it has deleted.
func (r *reporter) flush(ctx context.Context) (freed int, err error) {
	for first := true; first || len(r.next) > 0; first = false {
		list := r.next
		r.next = nil
		slices.Sort(list)
		list = slices.DeleteFunc(slices.Compact(list), func(id dfs.ChunkID) bool { return !r.store.Has(id) })
		for ; first || len(list) > 0; first = false {
			page := list[:min(len(list), reportPage)]
			n, err := r.reportPage(ctx, page)
			if err != nil {
				r.next = append(r.next, list...)
				return freed, err
			}
			freed, list = freed+n, list[len(page):]
		}
	}
	return freed, nil
}

// reportPage reports chunks, which are in order, and deletes those that the leader frees.
func (r *reporter) reportPage(ctx context.Context, page []dfs.ChunkID) (freed int, err error) {
	req := &metapb.ReportChunksRequest{Chunks: make([]uint64, len(page))}
	for i, id := range page {
		req.Chunks[i] = uint64(id)
	}
	reply, err := r.exchange(ctx, req)
	if err != nil {
		return 0, err
	}
	slices.Sort(reply.Free)
	slices.Sort(reply.Later)
	var failed error
	for _, id := range page { // the reply is about this page only: a chunk that arrived later is not in it
		_, free := slices.BinarySearch(reply.Free, uint64(id))
		_, later := slices.BinarySearch(reply.Later, uint64(id))
		if free {
			if err := r.erase(id); err != nil && !errors.Is(err, chunk.ErrHung) { // the log has that already
				failed = err
			}
		}
		delete(r.waiting, id)
		switch {
		case free && !r.store.Has(id):
			freed++
		case reply.Notifies && (free || later || !r.isOwn(id)): // followMap sees only own groups leave
			r.waiting[id] = struct{}{}
		}
	}
	if failed != nil {
		r.logger.Error("dead chunks could not be deleted; trying again", "one_of_them", failed)
	}
	if freed > 0 {
		r.logger.Info("dead chunks deleted", "chunks", freed)
	}
	return freed, nil
}

// exchange sends a report, and takes over the notices of the reply.
func (r *reporter) exchange(ctx context.Context, req *metapb.ReportChunksRequest) (*metapb.ReportChunksReply, error) {
	req.Server, req.Follows = uint64(r.store.Node()), true
	reply, err := r.send(ctx, req)
	if err != nil {
		return nil, err
	}
	if !reply.Notifies && !r.listsAll {
		r.next = append(r.next, r.store.Chunks()...)
	}
	if reply.Serial == 0 || reply.Serial != r.serial+1 { // a reply was lost, or the leader is new
		r.rounds = 0
	}
	r.listsAll, r.serial = !reply.Notifies, reply.Serial
	for _, id := range reply.Dropped {
		r.next = append(r.next, dfs.ChunkID(id))
	}
	return reply, nil
}
