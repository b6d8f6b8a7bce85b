package server

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"dfs"
	"dfs/placement"
	"dfs/proto/metapb"
)

// ledger is the store of server 1, and a leader.
type ledger struct {
	t *testing.T
	r *reporter
	m *dfs.ClusterMap

	files map[dfs.ChunkID]bool
	added []dfs.ChunkID
	stuck bool // deletions fail

	recorded, granted map[dfs.ChunkID]bool
	dropped           []uint64
	serial            uint64
	old               bool        // the leader is of a version without notices
	loses             func() bool // a reply; nil: none

	last            uint64 // chunk number
	chunks, digests int    // reported
}

const ledgerBuckets = 16

func newLedger(t *testing.T, chunks int) *ledger {
	l := &ledger{t: t, files: map[dfs.ChunkID]bool{}, recorded: map[dfs.ChunkID]bool{}, granted: map[dfs.ChunkID]bool{}, serial: 100}
	l.m = &dfs.ClusterMap{Buckets: ledgerBuckets, Home: map[dfs.PG][]dfs.NodeID{}}
	for b := range uint16(ledgerBuckets) {
		l.m.Home[dfs.MakePG(dfs.DefaultLayout, b)] = []dfs.NodeID{1, 2, 3}
	}
	for range chunks {
		l.recorded[l.write()] = true
	}
	l.restart()
	return l
}

func (l *ledger) restart() {
	l.added = nil
	l.r = &reporter{
		store: l, logger: slog.New(slog.DiscardHandler), theMap: func() *dfs.ClusterMap { return l.m }, waiting: map[dfs.ChunkID]struct{}{},
		send: l.answer, erase: l.erase,
	}
}

func (l *ledger) Node() dfs.NodeID        { return 1 }
func (l *ledger) Chunks() []dfs.ChunkID   { return slices.Sorted(maps.Keys(l.files)) }
func (l *ledger) Has(id dfs.ChunkID) bool { return l.files[id] }

func (l *ledger) TakeAdded() (added []dfs.ChunkID, whole bool) {
	added, l.added = l.added, nil
	return added, true
}

func (l *ledger) write() dfs.ChunkID {
	l.last++
	id := dfs.MakeChunkID(dfs.DefaultLayout, l.last)
	l.files[id], l.added = true, append(l.added, id)
	return id
}

func (l *ledger) drop(id dfs.ChunkID) {
	delete(l.recorded, id)
	l.dropped = append(l.dropped, uint64(id))
}

// move takes a group away from the server for good.
func (l *ledger) move(pg dfs.PG) {
	l.m = &dfs.ClusterMap{Buckets: ledgerBuckets, Home: maps.Clone(l.m.Home)}
	l.m.Home[pg] = []dfs.NodeID{4, 2, 3}
}

func (l *ledger) settled(id dfs.ChunkID) bool {
	return l.recorded[id] && l.m.Home[id.PG(ledgerBuckets)][0] == 1
}

func (l *ledger) erase(id dfs.ChunkID) error {
	if l.settled(id) || l.granted[id] {
		l.t.Fatalf("chunk %v is deleted, and needed", id)
	}
	if l.stuck {
		return dfs.EIO
	}
	delete(l.files, id)
	return nil
}

func (l *ledger) answer(_ context.Context, req *metapb.ReportChunksRequest) (*metapb.ReportChunksReply, error) {
	l.chunks, l.digests = l.chunks+len(req.Chunks), l.digests+len(req.Digests)
	out := &metapb.ReportChunksReply{}
	for _, n := range req.Chunks {
		switch id := dfs.ChunkID(n); {
		case l.granted[id]:
			out.Later = append(out.Later, n)
		case !l.settled(id):
			out.Free = append(out.Free, n)
		}
	}
	if l.old {
		return &metapb.ReportChunksReply{Free: out.Free}, nil
	}
	l.serial++
	out.Notifies, out.Serial, out.Dropped, l.dropped = true, l.serial, l.dropped, nil
	for _, d := range req.Digests {
		var own placement.Digest
		for id := range l.recorded {
			if id.PG(ledgerBuckets) == dfs.PG(d.Group) {
				own.Add(id)
			}
		}
		if own != placement.Digest(d.Digest) {
			out.Differ = append(out.Differ, d.Group)
		}
	}
	if l.loses != nil && l.loses() {
		return nil, errors.New("the reply is lost")
	}
	return out, nil
}

// rounds runs rounds, and returns how many chunks and digests they have reported.
func (l *ledger) rounds(n int) (chunks, digests int) {
	l.chunks, l.digests = 0, 0
	for range n {
		if err := l.r.round(l.t.Context()); err != nil && l.loses == nil {
			l.t.Fatal(err)
		}
	}
	return l.chunks, l.digests
}

// clean fails if the server has a chunk that is not needed.
func (l *ledger) clean(when string) {
	l.t.Helper()
	for id := range l.files {
		if !l.settled(id) && !l.granted[id] {
			l.t.Fatalf("%s: chunk %v is left", when, id)
		}
	}
}

func TestReportsGrowWithChangesAndNotWithChunks(t *testing.T) {
	for _, size := range []int{1000, 10_000} {
		l := newLedger(t, size)
		if chunks, digests := l.rounds(2 * compareRounds); chunks != 0 || digests != 2*ledgerBuckets {
			t.Errorf("a start and two idle hours with %d chunks report %d chunks and %d digests", size, chunks, digests)
		}
		l.rounds(1)
		l.drop(l.Chunks()[7])
		l.recorded[l.write()] = true
		if chunks, digests := l.rounds(5); chunks != 2 || digests != 0 {
			t.Errorf("two changes among %d chunks report %d chunks and %d digests", size, chunks, digests)
		}
		l.clean("after a notice")

		leaked := l.Chunks()[9]
		delete(l.recorded, leaked) // without a notice
		if chunks, _ := l.rounds(compareRounds); chunks == 0 || chunks > 2*size/ledgerBuckets {
			t.Errorf("a leak among %d chunks reports %d, want one group", size, chunks)
		}
		l.clean("an hour after a leak")
	}
}

// Whatever is lost, the first round without a fault deletes all that is not needed. It does not wait for the hour.
func TestNoFaultLeavesADeadChunk(t *testing.T) {
	for seed := range uint64(200) {
		l, random := newLedger(t, 100), rand.New(rand.NewPCG(seed, 1))
		l.loses = func() bool { return random.IntN(4) == 0 }
		for range 40 {
			switch id := l.Chunks()[random.IntN(len(l.files))]; random.IntN(12) {
			case 0, 1, 2:
				l.granted[l.write()] = true
			case 3: // sessions commit, or end
				for _, id := range slices.Sorted(maps.Keys(l.granted)) {
					if delete(l.granted, id); random.IntN(2) == 0 {
						l.recorded[id] = true
					}
				}
			case 4, 5, 6:
				if l.recorded[id] {
					l.drop(id)
				}
			case 7:
				l.serial, l.dropped = l.serial+1000, nil // a new leader
			case 8:
				l.serial, l.dropped, l.old = l.serial+1000, nil, !l.old
			case 9:
				l.restart()
			case 10:
				l.move(id.PG(ledgerBuckets))
			case 11:
				l.stuck = !l.stuck
			}
			l.rounds(random.IntN(3))
		}
		l.loses, l.stuck = nil, false
		l.rounds(1)
		l.clean("after the faults")
	}
}

func TestOldLeaderGetsAllChunksInEachRound(t *testing.T) {
	l := newLedger(t, 5000)
	l.old = true
	if chunks, digests := l.rounds(3); chunks != 3*5000 || digests != 0 {
		t.Errorf("three rounds report %d chunks and %d digests", chunks, digests)
	}
	l.old = false
	l.rounds(1)
	if chunks, _ := l.rounds(3); chunks != 0 {
		t.Errorf("the upgraded leader gets %d chunks", chunks)
	}
}

// Chunks that the leader keeps for days cost one page in each round, and all go at once when it frees them.
func TestWaitingChunksCostOnePage(t *testing.T) {
	l := newLedger(t, 0)
	for range 3 * reportPage {
		l.granted[l.write()] = true
	}
	l.rounds(1)
	if chunks, _ := l.rounds(2); chunks != 2*reportPage {
		t.Errorf("two rounds report %d chunks", chunks)
	}
	clear(l.granted)
	l.rounds(1)
	l.clean("after they are freed")
}
