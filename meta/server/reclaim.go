package server

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/metapb"
)

// Times and bounds of reclaiming dead bytes.
const (
	defaultReclaimEvery = 10 * time.Minute
	reclaimChunks       = 4096     // in one look, those with the most dead bytes first; 2 KiB of memory each
	reclaimPart         = 4        // a chunk is reclaimed when this part of it is dead
	reclaimMin          = 1 << 20  // dead bytes that this needs at least
	reclaimLeast        = 64 << 10 // dead bytes that a nearly dead chunk needs
	reclaimAgain        = 8        // a chunk is reclaimed again when another such part has died
	reclaimAsked        = 16       // chunks that a server is asked to reclaim at once
	reclaimPays         = 4 << 10  // dead bytes that a look needs for each extent that it reads
	reclaimShort        = 16       // when a server has less than this part free, a look needs that much less
	reclaimStep         = 1 << 14  // extents read before a pause of the same length

	gatherPart    = 16        // a chunk is rewritten when only this part is live
	gatherExtents = 512 << 10 // found in one look: 20 MiB of memory
	gatherBytes   = 1 << 30   // rewritten after one look
	gatherBatch   = 4 << 20   // bytes rewritten together
	gatherPieces  = 4096      // pieces rewritten together
	gatherRate    = 128 << 20 // bytes a second, while repair-rate is not set
	gatherFails   = 3         // failed batches before the leader gives up
	gatherShare   = 8         // part of the rate that rewriting takes, as repair does while programs work
)

// reclaims has the sealed chunks with dead records that servers are punching holes for. The servers of a chunk take
// turns, so that a crash that tears the list of holes leaves whole copies. A dead record stays dead, because
// extents of a sealed chunk only come from other extents.
type reclaims struct {
	extents   uint64        // at the last look; only reclaimDead uses it
	gathering atomic.Uint64 // bytes still to rewrite
	kick      wait.Kick     // space is needed now

	mu     sync.Mutex
	orders map[dfs.ChunkID]*reclaim
}

// reclaim is the order to punch holes in a chunk.
type reclaim struct {
	end  uint32
	live []uint32 // where runs of live records begin and end, in turn
	todo uint32   // positions whose servers have not done it yet
	turn int      // the position that does it now
	idle bool     // the remaining servers are down, and have their turn when they are back
}

// reclaimDead reclaims dead bytes from time to time.
func (l *leadership) reclaimDead() {
	for l.reclaims.kick.Wait(l.ctx, l.s.cfg.ReclaimEvery) {
		for more := true; more; {
			var err error
			more, err = l.reclaimOnce()
			l.log("cannot reclaim dead bytes", err)
		}
	}
}

// reclaimOnce looks for live bytes in chunks with many dead ones. Servers punch holes in place of the dead records.
// If so little is live, or if it is so scattered, that rewriting it frees more than it takes, the leader rewrites
// it elsewhere, packed with the rest of other chunks. more says that another look would find more.
//
// A look reads all extents. It waits until enough bytes have died, so that the work grows with what programs remove
// and overwrite, and not with what is stored.
func (l *leadership) reclaimOnce() (more bool, err error) {
	if l.s.keepsUnknown() { // bytes that look dead may be of changes that the metadata has lost
		return false, nil
	}
	if err := l.chunks.update(l.ctx); err != nil {
		return false, err
	}
	pays, err := l.reclaimWorth()
	if err != nil || !pays {
		return false, err
	}
	list, gathered, err := l.findLive()
	if err != nil || len(list) == 0 {
		return false, err
	}
	// A reader may still use older extents. A reader that takes longer than this begins again.
	if !wait.For(l.ctx, l.dropWait()) {
		return false, l.ctx.Err()
	}
	var holes, sparse []*dying
	for _, d := range list {
		switch {
		case d.gather == gatherNot:
			holes = append(holes, d)
		case d.gather == gatherNow:
			sparse = append(sparse, d)
		default:
			more = true
		}
	}
	l.orderHoles(holes)
	if len(sparse) == 0 {
		return more, nil
	}
	err = l.gather(gathered)
	// What could not be rewritten, for instance of a file that changes all the time, stays where it is.
	l.orderHoles(l.stillLive(sparse))
	return more && err == nil, err
}

// reclaimWorth reports whether enough bytes are dead for a look.
func (l *leadership) reclaimWorth() (bool, error) {
	dead := l.chunks.repairState().dyingRaw
	if dead == 0 {
		return false, nil
	}
	if l.reclaims.extents == 0 { // the first look of this leader: a file has about one extent
		err := l.s.node.LocalRead(func(v meta.View) error {
			c, err := v.Counters()
			l.reclaims.extents = c.Inodes
			return err
		})
		if err != nil {
			return false, err
		}
	}
	if l.shortOfSpace() {
		dead *= reclaimShort
	}
	return l.room.hurries() || dead >= l.reclaims.extents*reclaimPays, nil
}

// shortOfSpace reports whether a chunk server has little free space.
func (l *leadership) shortOfSpace() bool {
	return len(shortServers(l.s.gossipNode())) > 0
}

// dying is a chunk with many dead bytes.
type dying struct {
	chunk  meta.Chunk
	rank   int                                         // in the list, which begins with the most dead bytes
	pages  [dfs.ChunkBytes / dfs.PageBytes / 64]uint64 // of each fragment's file, with live records
	gather gathering
}

// gathering is what happens to the live bytes of a chunk.
type gathering uint8

const (
	gatherNot   gathering = iota // they stay where they are
	gatherMaybe                  // their extents are noted, so that they can be rewritten
	gatherNow                    // they are rewritten now
	gatherLater                  // they are rewritten after another look
)

// findLive finds the live bytes of the chunks that can be reclaimed, in one frozen state. It also returns the
// extents to rewrite.
func (l *leadership) findLive() (list []*dying, gathered []dfs.FileExtent, err error) {
	mayMove := l.s.cfg.Mover != nil && l.s.node.Level() >= meta.LevelOf(&meta.Commit{Files: []meta.FileCommit{{Move: true}}})
	if l.room.hurries() && l.spaceIsShort() {
		mayMove = false // the copies would wait for the room that the holes are to make
	}
	found := map[dfs.ChunkID]*dying{}
	extents := uint64(0)
	noted := gatherable{rankMax: reclaimChunks}
	err = l.s.node.Frozen(func(v meta.View) error {
		if list, err = l.dyingChunks(v); err != nil || len(list) == 0 {
			return err
		}
		for i, d := range list {
			found[d.chunk.ID], d.rank = d, i
			// Half-dead records are only in chunks that are half dead.
			if layout := d.chunk.ID.Layout(); mayMove && d.chunk.Live/uint64(layout.Data()) <= uint64(d.chunk.Committed)/2 {
				d.gather = gatherMaybe
			}
		}
		err := v.EachOldExtent(func(_ dfs.Ino, e dfs.Extent) error {
			if d := found[e.Chunk]; d != nil {
				d.mark(&e)
				d.gather = gatherNot // extents of snapshots do not move, so the chunk would stay
			}
			return l.ctx.Err()
		})
		if err != nil {
			return err
		}
		began := time.Now()
		return v.EachExtent(func(ino dfs.Ino, e dfs.Extent) error {
			if extents++; extents%reclaimStep == 0 {
				wait.For(l.ctx, time.Since(began))
				began = time.Now()
			}
			if d := found[e.Chunk]; d != nil {
				d.mark(&e)
				if d.gather == gatherMaybe {
					noted.add(d, dfs.FileExtent{Ino: ino, Extent: e})
				}
			}
			return l.ctx.Err()
		})
	})
	if err != nil || len(list) == 0 {
		return nil, nil, err
	}
	l.reclaims.extents = extents
	bytes := uint64(0)
	for _, d := range list {
		switch {
		case d.gather == gatherMaybe && !d.scattered():
			d.gather = gatherNot
		case d.gather == gatherMaybe && d.rank < noted.rankMax && (bytes == 0 || bytes+d.chunk.Live <= gatherBytes):
			d.gather = gatherNow
			bytes += d.chunk.Live
		case d.gather == gatherMaybe:
			d.gather = gatherLater
		}
	}
	for _, x := range noted.list {
		if found[x.Chunk].gather == gatherNow {
			gathered = append(gathered, x)
		}
	}
	return list, gathered, nil
}

// dyingChunks lists the chunks with enough dead bytes to reclaim.
func (l *leadership) dyingChunks(v meta.View) ([]*dying, error) {
	r := &l.reclaims
	var list []*dying
	for _, id := range l.chunks.mostDead() {
		if len(list) == reclaimChunks {
			break
		}
		if r.ordered(id) {
			continue
		}
		c, ok, err := v.Chunk(id)
		if err != nil {
			return nil, err
		}
		if ok && c.Sealed && c.Live > 0 {
			list = append(list, &dying{chunk: c})
		}
	}
	return list, nil
}

// mark notes the record of an extent as live.
func (d *dying) mark(e *dfs.Extent) {
	first := e.Record / dfs.PageBytes
	if d.pages[first/64]>>(first%64)&1 == 1 {
		return // because of another extent
	}
	space := uint32(dfs.RecordSpace(e.Chunk.Layout().FragmentLen(int(e.RecordLen))))
	for p := first; p < min(first+space/dfs.PageBytes, dfs.ChunkBytes/dfs.PageBytes); p++ {
		d.pages[p/64] |= 1 << (p % 64)
	}
}

// spans returns the runs of live records in a fragment's file.
func (d *dying) spans() (out []uint32) {
	live := false
	for p := range d.chunk.Committed / dfs.PageBytes {
		if is := d.pages[p/64]>>(p%64)&1 == 1; is != live {
			live = is
			out = append(out, p*dfs.PageBytes)
		}
	}
	if live {
		out = append(out, d.chunk.Committed)
	}
	return out
}

// scattered reports whether rewriting the live bytes frees more than it takes, even after holes are punched.
func (d *dying) scattered() bool {
	k := recordOf(&d.chunk)
	taken := uint64(0)
	for spans := d.spans(); len(spans) > 0; spans = spans[2:] {
		taken += uint64(spans[1] - spans[0])
	}
	return k.nearlyDead(d.chunk.ID) || 2*d.chunk.Live/uint64(d.chunk.ID.Layout().Data()) <= taken
}

// gatherable has the extents that may be rewritten. When there are too many, it keeps those of the chunks with the
// most dead bytes.
type gatherable struct {
	list    []dfs.FileExtent
	ranks   []int // of their chunks
	rankMax int   // only chunks before this one
}

func (g *gatherable) add(d *dying, e dfs.FileExtent) {
	if d.rank >= g.rankMax {
		return
	}
	g.list, g.ranks = append(g.list, e), append(g.ranks, d.rank)
	for len(g.list) >= gatherExtents && g.rankMax > 1 {
		g.rankMax /= 2
		n := 0
		for i, rank := range g.ranks {
			if rank < g.rankMax {
				g.list[n], g.ranks[n] = g.list[i], rank
				n++
			}
		}
		g.list, g.ranks = g.list[:n], g.ranks[:n]
	}
}

// orderHoles has servers punch holes in place of dead records.
func (l *leadership) orderHoles(list []*dying) {
	if len(list) == 0 {
		return
	}
	r := &l.reclaims
	live := map[dfs.ChunkID]uint64{}
	r.mu.Lock()
	if r.orders == nil {
		r.orders = map[dfs.ChunkID]*reclaim{}
	}
	for _, d := range list {
		r.orders[d.chunk.ID] = &reclaim{end: d.chunk.Committed, live: d.spans(), todo: 1<<d.chunk.ID.Layout().Width() - 1}
		live[d.chunk.ID] = d.chunk.Live
	}
	r.mu.Unlock()
	l.chunks.reclaimed(live)
	l.s.logger.Info("dead bytes are being reclaimed", "chunks", len(list))
}

// gather rewrites bytes of files, so that nothing needs their old chunks.
func (l *leadership) gather(list []dfs.FileExtent) (err error) {
	mover, err := l.s.openMover(l.ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, mover.Close()) }()
	left, bytes := uint64(0), uint64(0)
	for _, e := range list {
		left += uint64(e.Len)
	}
	defer l.reclaims.gathering.Store(0)
	for began, fails := time.Now(), 0; len(list) > 0; {
		l.reclaims.gathering.Store(left - bytes)
		n, size := 0, uint64(0)
		for n < min(len(list), gatherPieces) && (n == 0 || size+uint64(list[n].Len) <= gatherBatch) {
			size += uint64(list[n].Len)
			n++
		}
		if err := l.sortAreas(list[:n]); err != nil {
			return err
		}
		if err := mover.Gather(l.ctx, list[:n]); err != nil {
			if fails++; fails == gatherFails || l.ctx.Err() != nil {
				return err
			}
			l.log("some bytes of nearly dead chunks cannot be rewritten now", err)
		}
		list, bytes = list[n:], bytes+size
		rate := float64(l.s.mapNow().Setting("repair-rate", gatherRate)) / gatherShare
		if !wait.For(l.ctx, time.Until(began.Add(time.Duration(float64(bytes)/rate*float64(time.Second))))) {
			return l.ctx.Err()
		}
	}
	l.s.logger.Info("rewrote the rest of nearly dead chunks", "bytes", bytes)
	return nil
}

// stillLive returns those of the chunks that are still needed.
func (l *leadership) stillLive(list []*dying) []*dying {
	err := l.s.node.LocalRead(func(v meta.View) error {
		for _, d := range list {
			c, ok, err := v.Chunk(d.chunk.ID)
			if err != nil {
				return err
			}
			if !ok || c.Live == 0 {
				d.gather = gatherNot
			}
		}
		return nil
	})
	if err != nil {
		l.log("cannot see what was rewritten", err)
		return nil
	}
	return slices.DeleteFunc(list, func(d *dying) bool { return d.gather == gatherNot })
}

// next returns the chunks in which a server has to punch holes now. A server that is down has its turn later.
func (r *reclaims) next(m *dfs.ClusterMap, server dfs.NodeID) []*metapb.RepairsReply_Reclaim {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []*metapb.RepairsReply_Reclaim
	for id, o := range r.orders {
		home := m.Home[id.PG(m.Buckets)]
		can := func(i int) bool { return o.todo>>i&1 == 1 && i < len(home) && serves(m, home[i]) }
		if !can(o.turn) {
			o.turn = 0
			for o.turn < len(home) && !can(o.turn) {
				o.turn++
			}
		}
		o.idle = o.turn >= len(home)
		switch {
		case o.todo == 0:
			delete(r.orders, id)
		case !o.idle && home[o.turn] == server:
			out = append(out, &metapb.RepairsReply_Reclaim{
				Fragment: &metapb.Fragment{Chunk: uint64(id), Fragment: uint32(o.turn), End: o.end}, Live: o.live,
			})
		}
		if len(out) == reclaimAsked {
			break
		}
	}
	return out
}

// ordered reports whether holes are being punched in a chunk.
func (r *reclaims) ordered(id dfs.ChunkID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.orders[id]
	return o != nil && !o.idle
}

// made notes that a server has punched its holes, or could not.
func (r *reclaims) made(m *dfs.ClusterMap, server dfs.NodeID, chunks []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range chunks {
		id := dfs.ChunkID(n)
		home := m.Home[id.PG(m.Buckets)]
		if o := r.orders[id]; o != nil && o.turn < len(home) && home[o.turn] == server {
			o.todo &^= 1 << o.turn
		}
	}
}

// none reports whether there is nothing to reclaim.
func (r *reclaims) none() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.orders) == 0
}
