package repair

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/turn"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/replica"
)

// indexPage is the number of chunk records read at once. The master applies no commands meanwhile.
const indexPage = 4096

// chunkIndex has a summary of all chunk records: where fragments are, which are missing, and how many bytes are
// dead. It reads all records once, when the leader's term begins. Then each update reads only what commands have
// changed: their records, the groups with a new home, and the groups of servers that came or went. A chunk takes
// some 50 bytes of memory.
type chunkIndex struct {
	node *replica.Node
	feed *replica.Follower

	updating turn.Mutex // held by update, over reads

	mu          sync.Mutex
	m           *dfs.ClusterMap // the map of the last update; nil before the first one is done
	groups      map[dfs.PG]map[dfs.ChunkID]chunkRecord
	missing     map[dfs.ChunkID]missingPart           // chunks that are not whole
	repairs     map[dfs.NodeID][]map[dfs.ChunkID]bool // fragments to restore, by server and by rank
	pins        map[dfs.PG]int                        // the number of a group's chunks of which an absent server may have the only copy
	reclaimable map[dfs.ChunkID]struct{}              // chunks with enough dead bytes to reclaim
	coming      map[dfs.PG]uint64                     // see chunkRecord.coming
	reread      map[dfs.ChunkID]struct{}              // for the next update
	losses      uint64                                // how often a server has reported a loss
	state       State                                 // except pinned
}

// chunkRecord is what the index keeps of a chunk's record.
type chunkRecord struct {
	live      uint64
	repeated  uint64 // of live, at most: bytes that count again, because extents share them
	present   uint32
	committed uint32
	reclaimed uint32 // dead bytes of each fragment that were reclaimed, as far as this leader knows
	left      uint32 // dead bytes of each fragment that the last look left in live records
	sealed    bool
}

// readable returns the positions whose fragment is on a server that can be read, as bits.
func (k *chunkRecord) readable(m *dfs.ClusterMap, home []dfs.NodeID) (there uint32) {
	for i, id := range home {
		if k.present>>i&1 == 1 && Serves(m, id) {
			there |= 1 << i
		}
	}
	return there
}

// isReclaimable reports whether a chunk has enough dead bytes to reclaim. A chunk that is all dead does not count,
// because it is dropped.
func (k *chunkRecord) isReclaimable(id dfs.ChunkID) bool {
	if !k.sealed || k.live == 0 {
		return false
	}
	dead, part := k.dead(id), reclaimPart
	if k.reclaimed+k.left > 0 {
		part = reclaimAgain
	}
	wasteful := dead > 0 && dead+int64(k.left) >= max(reclaimLeast, k.distinct(id))
	return wasteful || dead >= max(reclaimMin, int64(k.committed)/int64(part))
}

// distinct returns the bytes of each fragment that extents name, at least.
func (k *chunkRecord) distinct(id dfs.ChunkID) int64 {
	return int64(k.live-k.repeated) / int64(id.Layout().Data())
}

// dead returns the bytes of each fragment that may have died since the last look, with record headers.
func (k *chunkRecord) dead(id dfs.ChunkID) int64 {
	return int64(k.committed) - dfs.FirstRecord - k.distinct(id) - int64(k.reclaimed) - int64(k.left)
}

// coming returns the bytes of each fragment that will be freed, if the chunk is sealed as it is.
func (k *chunkRecord) coming(id dfs.ChunkID) uint64 {
	if !k.sealed {
		k = &chunkRecord{sealed: true, live: k.live, committed: k.committed}
	}
	switch {
	case k.live == 0:
		return uint64(k.committed - min(k.reclaimed, k.committed))
	case k.isReclaimable(id):
		return uint64(k.dead(id) + int64(k.left))
	}
	return 0
}

// recordOf summarizes a record.
func recordOf(c *meta.Chunk) chunkRecord {
	return chunkRecord{live: c.Live, present: c.Present, committed: c.Committed, sealed: c.Sealed}
}

// newChunkIndex returns an index that follows the applied commands until close.
func newChunkIndex(n *replica.Node) *chunkIndex {
	x := &chunkIndex{node: n, feed: n.Follow()}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.clearLocked()
	return x
}

func (x *chunkIndex) close() { x.feed.Close() }

// +checklocks:x.mu
func (x *chunkIndex) clearLocked() {
	x.m, x.state, x.coming = nil, State{}, map[dfs.PG]uint64{}
	x.groups, x.missing = map[dfs.PG]map[dfs.ChunkID]chunkRecord{}, map[dfs.ChunkID]missingPart{}
	x.repairs, x.pins = map[dfs.NodeID][]map[dfs.ChunkID]bool{}, map[dfs.PG]int{}
	x.reclaimable, x.reread = map[dfs.ChunkID]struct{}{}, map[dfs.ChunkID]struct{}{}
}

// update brings the index up to date with the applied commands.
func (x *chunkIndex) update(ctx context.Context) error {
	x.updating.Lock()
	defer x.updating.Unlock()
	// Read the map before the changes. Changes that the map lacks do no harm, but a map without its changes would.
	var m *dfs.ClusterMap
	err := x.node.LocalRead(func(v meta.View) (err error) {
		is, err := v.Bootstrapped()
		if err == nil && is {
			m, err = v.Map()
		}
		return err
	})
	changes, all := x.feed.Take()
	x.mu.Lock()
	lacks := x.losses
	begun := x.m != nil && !all
	if begun {
		for id := range x.reread {
			changes.Chunks = append(changes.Chunks, id)
		}
		clear(x.reread)
	} else {
		x.clearLocked()
	}
	x.mu.Unlock()
	if err == nil && m != nil {
		if begun {
			err = x.follow(ctx, m, changes)
		} else {
			err = x.readAll(ctx, m)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if err != nil || m == nil {
		x.m, x.state.Epoch = nil, 0 // the changes are lost, so the next update reads everything
		return err
	}
	x.m, x.state.Epoch = m, m.Epoch
	if x.losses != lacks {
		x.state.Epoch = 0 // the loss may not be in the records yet
	}
	return nil
}

// readAll reads all records.
func (x *chunkIndex) readAll(ctx context.Context, m *dfs.ClusterMap) error {
	for after := dfs.ChunkID(0); ; {
		var page []meta.Chunk
		err := x.node.LocalRead(func(v meta.View) (err error) {
			page, err = v.Chunks(after, indexPage)
			return err
		})
		if err != nil {
			return err
		}
		x.mu.Lock()
		for i := range page {
			x.putLocked(m, &page[i])
		}
		x.mu.Unlock()
		if len(page) < indexPage {
			return ctx.Err()
		}
		after = page[len(page)-1].ID
		if !wait.For(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
}

// follow takes over what has changed.
func (x *chunkIndex) follow(ctx context.Context, m *dfs.ClusterMap, changes meta.Changes) error {
	x.mu.Lock()
	old := x.m
	// The present fragments of a group depend on when its home changed, so read the group's records again.
	for _, pg := range changes.Groups {
		for id := range x.groups[pg] {
			changes.Chunks = append(changes.Chunks, id)
		}
	}
	for pg := range altered(old, m) {
		for id, k := range x.groups[pg] {
			x.judgeLocked(m, pg, id, k)
		}
	}
	x.mu.Unlock()
	for list := changes.Chunks; len(list) > 0; list = list[min(len(list), indexPage):] {
		part := list[:min(len(list), indexPage)]
		rows := make([]meta.Chunk, 0, len(part))
		var gone []dfs.ChunkID
		err := x.node.LocalRead(func(v meta.View) error {
			for _, id := range part {
				c, ok, err := v.Chunk(id)
				switch {
				case err != nil:
					return err
				case ok:
					rows = append(rows, c)
				default:
					gone = append(gone, id)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		x.mu.Lock()
		for i := range rows {
			x.putLocked(m, &rows[i])
		}
		for _, id := range gone {
			x.dropLocked(m, id)
		}
		x.mu.Unlock()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// altered returns the groups that differ between two maps: by their home, or because one of its servers came or
// went.
func altered(old, now *dfs.ClusterMap) map[dfs.PG]bool {
	out := map[dfs.PG]bool{}
	if old.Epoch == now.Epoch {
		return out
	}
	for pg, home := range now.Home {
		was := old.Home[pg]
		out[pg] = !slices.Equal(home, was) || slices.ContainsFunc(home, func(id dfs.NodeID) bool { return Serves(old, id) != Serves(now, id) })
	}
	maps.DeleteFunc(out, func(_ dfs.PG, yes bool) bool { return !yes })
	return out
}

// +checklocks:x.mu
func (x *chunkIndex) putLocked(m *dfs.ClusterMap, c *meta.Chunk) {
	pg := c.ID.PG(m.Buckets)
	if x.groups[pg] == nil {
		x.groups[pg] = map[dfs.ChunkID]chunkRecord{}
	}
	k := recordOf(c)
	was := x.groups[pg][c.ID]
	k.reclaimed, k.left = was.reclaimed, was.left
	// Until a look counts them, new live bytes may be repeats, and lost ones may have been the last of their kind.
	if c.Shared || was.repeated > 0 || c.Live > uint64(c.Committed)*uint64(c.ID.Layout().Data()) {
		k.repeated = min(k.live, was.repeated+k.live-min(was.live, k.live))
	}
	x.keepLocked(pg, c.ID, k)
	x.judgeLocked(m, pg, c.ID, k)
}

// keepLocked replaces the summary of a chunk.
//
// +checklocks:x.mu
func (x *chunkIndex) keepLocked(pg dfs.PG, id dfs.ChunkID, k chunkRecord) {
	x.freeLocked(id, x.groups[pg][id], -1)
	x.freeLocked(id, k, 1)
	was := x.groups[pg][id]
	x.coming[pg] += k.coming(id) - was.coming(id)
	x.groups[pg][id] = k
	if k.isReclaimable(id) {
		x.reclaimable[id] = struct{}{}
	} else {
		delete(x.reclaimable, id)
	}
}

// +checklocks:x.mu
func (x *chunkIndex) dropLocked(m *dfs.ClusterMap, id dfs.ChunkID) {
	pg := id.PG(m.Buckets)
	x.freeLocked(id, x.groups[pg][id], -1)
	was := x.groups[pg][id]
	x.coming[pg] -= was.coming(id)
	delete(x.groups[pg], id)
	delete(x.reclaimable, id)
	x.setMissingLocked(pg, id, missingPart{})
}

// freeLocked adds a chunk to the figures of dead bytes, or takes it away with n -1.
//
// +checklocks:x.mu
func (x *chunkIndex) freeLocked(id dfs.ChunkID, k chunkRecord, n int) {
	x.state.Usage.add(k, n)
	width := id.Layout().Width()
	switch {
	case k.sealed && k.live == 0:
		x.state.Dead += uint64(n)
		x.state.DeadRaw += uint64(n * width * int(k.committed))
	case k.isReclaimable(id):
		x.state.DyingRaw += uint64(n * width * int(k.dead(id)+int64(k.left)))
	}
}

// storedBytes returns the bytes that each server stores.
func (x *chunkIndex) storedBytes() map[dfs.NodeID]uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	held := map[dfs.NodeID]uint64{}
	if x.m == nil {
		return held
	}
	for pg, chunks := range x.groups {
		home := x.m.Home[pg]
		for _, k := range chunks {
			for i, server := range home {
				if k.present>>i&1 == 1 {
					held[server] += uint64(k.committed - min(k.reclaimed, k.committed))
				}
			}
		}
	}
	return held
}

// comingBytes returns the bytes that each server will free.
func (x *chunkIndex) comingBytes() map[dfs.NodeID]uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	coming := map[dfs.NodeID]uint64{}
	if x.m == nil {
		return coming
	}
	for pg, n := range x.coming {
		for _, server := range x.m.Home[pg] {
			coming[server] += n
		}
	}
	return coming
}

// eachOfGroup calls fn for the chunks of a placement group, with the positions that can be read.
func (x *chunkIndex) eachOfGroup(pg dfs.PG, fn func(id dfs.ChunkID, k chunkRecord, there uint32)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m == nil {
		return
	}
	for id, k := range x.groups[pg] {
		fn(id, k, k.readable(x.m, x.m.Home[pg]))
	}
}

// mostDead lists the chunks with enough dead bytes to reclaim, most first.
func (x *chunkIndex) mostDead() []dfs.ChunkID {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m == nil {
		return nil
	}
	dead := make(map[dfs.ChunkID]int64, len(x.reclaimable))
	for id := range x.reclaimable {
		k := x.groups[id.PG(x.m.Buckets)][id]
		dead[id] = k.dead(id)
	}
	return slices.SortedFunc(maps.Keys(x.reclaimable), func(a, b dfs.ChunkID) int { return cmp.Or(cmp.Compare(dead[b], dead[a]), cmp.Compare(a, b)) })
}

// record returns the summary of a chunk.
func (x *chunkIndex) record(id dfs.ChunkID) chunkRecord {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m == nil {
		return chunkRecord{}
	}
	return x.groups[id.PG(x.m.Buckets)][id]
}

// rewritten notes that fragments were restored. The restored ones may have dead bytes again that were reclaimed
// before.
func (x *chunkIndex) rewritten(chunks []uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m == nil {
		return
	}
	for _, n := range chunks {
		id := dfs.ChunkID(n)
		pg := id.PG(x.m.Buckets)
		if k, ok := x.groups[pg][id]; ok && k.reclaimed+k.left > 0 {
			k.reclaimed, k.left = 0, 0
			x.keepLocked(pg, id, k)
		}
	}
}

// looked is what a look has found in a chunk.
type looked struct {
	live, distinct uint64 // bytes that extents name: each time, and once
	holes          uint32 // bytes of each fragment in dead records
}

// reclaimed notes that the dead bytes of chunks are being reclaimed.
func (x *chunkIndex) reclaimed(found map[dfs.ChunkID]looked) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.m == nil {
		return // the next update reads everything
	}
	for id, then := range found {
		pg := id.PG(x.m.Buckets)
		if k, ok := x.groups[pg][id]; ok {
			was := chunkRecord{committed: k.committed, live: then.distinct, reclaimed: then.holes}
			k.reclaimed, k.left = then.holes, uint32(max(was.dead(id), 0))
			k.repeated = min(k.live, max(k.live, then.live)-then.distinct)
			x.keepLocked(pg, id, k)
		}
	}
}
