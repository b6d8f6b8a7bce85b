package server

import (
	"testing"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// beats attaches a session, and returns a function that sends its next heartbeat.
func beats(t *testing.T, s *Server, l *leadership, session uint64) (beat func() *metapb.HeartbeatReply) {
	t.Helper()
	beat = func() *metapb.HeartbeatReply {
		t.Helper()
		r, err := s.Heartbeat(t.Context(), &metapb.HeartbeatRequest{Session: session, LeaderTerm: l.term, AttachedTerm: l.term})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	if r := beat(); r.LeaseNanos <= 0 {
		t.Fatalf("it gets no leases: %v", r)
	}
	return beat
}

// stuck is a cluster whose chunk servers do not answer, and an attached session that may have synced what only they
// know.
func stuck(t *testing.T) (s *Server, l *leadership, id dfs.SessionID, beat func() *metapb.HeartbeatReply) {
	t.Helper()
	s, l, one, session := single(t)
	id = dfs.SessionID(session.Session)
	beat = beats(t, s, l, session.Session)
	ino, chunk := session.Inodes.From, dfs.MakeChunkID(one, session.Chunks.From)
	mutate(t, s, session.Session, 1, createOp("f", ino, true, false))
	e := &metapb.Extent{Len: 4096, Chunk: uint64(chunk), Record: dfs.FirstRecord, RecordLen: 4096}
	r := mutate(t, s, session.Session, 2, &metapb.Mutation{Op: &metapb.Mutation_Commit{Commit: &metapb.Commit{
		Files:  []*metapb.FileCommit{{Ino: ino, Extents: []*metapb.Extent{e}, Seq: 1}},
		Chunks: []*metapb.ChunkCommit{{Chunk: uint64(chunk), Committed: 1 << 20, Servers: []uint64{uint64(mapOf(t, s).ActingOf(chunk)[0])}}},
	}}})
	if r.Errno != 0 || r.StaleMap {
		t.Fatal(r)
	}
	return s, l, id, beat
}

// stuckSince makes a session one that could not be ended for a time.
func (l *leadership) stuckSince(id dfs.SessionID, ago time.Duration) {
	l.leases.StuckFor(id, time.Now().Add(-ago))
}

// After the leader has abandoned a session, its client gets no leases.
func TestAbandonedSessionIsOver(t *testing.T) {
	_, l, id, beat := stuck(t)
	l.stuckSince(id, replayMax)
	if err := l.closeSession(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	if r := beat(); !r.Expired {
		t.Errorf("its leases are renewed: %v", r)
	}
	if _, ok := l.opened(id, 7); !ok || l.openCount(id) != 0 {
		t.Errorf("an abandoned session has %d files open, which the reaper would spare", l.openCount(id))
	}
}

// The time until the leader abandons a session counts from the first failure since its last heartbeat.
func TestSessionThatGoesOnIsNotStuck(t *testing.T) {
	_, l, id, beat := stuck(t)
	if err := l.closeSession(t.Context(), id); err == nil {
		t.Fatal("it was ended without a look at what it had written last")
	}
	l.stuckSince(id, replayMax)
	if r := beat(); r.LeaseNanos <= 0 {
		t.Fatalf("the session does not go on: %v", r)
	}
	if err := l.closeSession(t.Context(), id); err == nil {
		t.Error("the leader abandoned the session at once, without its last fsyncs")
	}
}
