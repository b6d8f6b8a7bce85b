package cluster

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/chunk/code"
	"dfs/client"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// syncer writes pages of one file and syncs each, until the client is cut off.
type syncer struct {
	user
	w    *Wire
	f    *client.File
	want []byte
}

// round writes a page at some offset, or at the end, and syncs it. It reports whether the fsync returned before
// the commit.
func (s *syncer) round(r *rand.Rand) (early bool) {
	page := content(r.Uint64(), 1+r.IntN(5000))
	off := r.IntN(len(s.want) + 4096)
	before := s.fs.Stats().Append.Early
	s.write(s.f, page, int64(off))
	s.ok("fsync", s.f.Fsync(s.t.Context(), true))
	if n := off + len(page); n > len(s.want) {
		s.want = append(s.want, make([]byte, n-len(s.want))...)
	}
	copy(s.want[off:], page)
	return s.fs.Stats().Append.Early > before
}

// cut kills the client just after an fsync that the leader has not heard of.
func (s *syncer) cut(r *rand.Rand) {
	s.t.Helper()
	early := 0
	for range 20 {
		if s.round(r) {
			early++
		}
	}
	if early < 10 {
		s.t.Fatalf("of 20 fsyncs, %d did not wait for the masters", early)
	}
	for range 100 {
		if s.round(r) {
			s.w.cut(false)
			return
		}
	}
	s.t.Fatal("all fsyncs wait for the masters")
}

func TestWhatWasSyncedOutlivesItsClient(t *testing.T) {
	t.Parallel()
	const ttl = 3 * time.Second
	for _, x := range []struct {
		name   string
		before func(c *Cluster)
		after  func(c *Cluster)
	}{
		{"client", nil, func(*Cluster) {}},
		{"client and leader", nil, func(c *Cluster) { c.Kill(c.Leader()) }},
		{"client and chunk server", nil, func(c *Cluster) { c.Kill("chunk-1") }},
		{"client, after a chunk server", func(c *Cluster) { c.Kill("chunk-1") }, func(c *Cluster) { c.Restart("chunk-1") }},
		{"everything", nil, func(c *Cluster) {
			var all []string
			for i := range 3 {
				all = append(all, fmt.Sprintf("master-%d", i+1), fmt.Sprintf("chunk-%d", i+1))
			}
			for _, name := range all {
				c.Kill(name)
			}
			for _, name := range all {
				c.Restart(name)
			}
		}},
	} {
		t.Run(x.name, func(t *testing.T) {
			t.Parallel() // they mostly wait
			c := Start(t, Options{Masters: 3, ChunkServers: 3, SessionTTL: ttl})
			a, w := c.cuttable(t, "A")
			s := &syncer{user: a, w: w, f: a.file(1, "f")}
			r := rand.New(rand.NewPCG(7, uint64(len(x.name))))
			for range 5 {
				s.round(r)
			}
			if x.before != nil {
				x.before(c)
				for range 5 {
					s.round(r)
				}
			}
			s.cut(r)
			x.after(c)
			b := user{t, "B", c.Client()}
			b.contents(s.f.Ino(), s.want)
			// When the client is back, no change arrives a second time.
			late := b.open(s.f.Ino(), 2)
			b.put(late, content(99, len(s.want)), 0)
			w.mend()
			for end := time.Now().Add(2 * ttl); time.Now().Before(end); time.Sleep(ttl / 10) {
				b.holds(late, content(99, len(s.want)))
			}
			if err := s.f.Fsync(t.Context(), false); err != nil {
				t.Errorf("what was synced, and was there, is reported as lost: %v", err)
			}
			b.holds(late, content(99, len(s.want)))
		})
	}
}

// scribe is a client that sends its requests by hand, in the order of the test.
type scribe struct {
	c       *Cluster
	session *metapb.OpenSessionReply
	seq     uint64
	m       *dfs.ClusterMap
	chunk   dfs.ChunkID
	end     uint32 // of the chunk
}

func newScribe(c *Cluster) *scribe {
	c.t.Helper()
	s := &scribe{c: c, end: dfs.FirstRecord}
	c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		stream, err := metapb.NewClusterClient(conn).WatchMap(ctx, &metapb.WatchMapRequest{})
		if err != nil {
			return err
		}
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		s.m = rpc.ClusterMapFromProto(m)
		s.session, err = metapb.NewMetaClient(conn).OpenSession(ctx, &metapb.OpenSessionRequest{Host: "h", Mountpoint: "/m", Version: "v", Nonce: 77})
		return err
	}))
	s.chunk = dfs.MakeChunkID(dfs.DefaultLayout, s.session.Chunks.From)
	return s
}

// change sends one change.
func (s *scribe) change(m *metapb.Mutation) *metapb.MutationReply {
	s.c.t.Helper()
	s.seq++
	m.Seq, m.Cred = s.seq, rpc.CredToProto(root)
	var r *metapb.MutateReply
	s.c.ok(s.c.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		r, err = metapb.NewMetaClient(conn).Mutate(ctx, &metapb.MutateRequest{Session: s.session.Session, Acked: s.seq, Mutations: []*metapb.Mutation{m}})
		return err
	}))
	if r.Expired || r.Replies[0].Errno != 0 || r.Replies[0].StaleMap {
		s.c.t.Fatalf("%v is answered %v", m, r)
	}
	return r.Replies[0]
}

func (s *scribe) create(name string) dfs.Ino {
	ino := s.session.Inodes.From
	s.session.Inodes.From++
	s.change(&metapb.Mutation{Op: &metapb.Mutation_Create{Create: &metapb.Create{Parent: uint64(dfs.RootIno), Name: []byte(name), Ino: ino, Mode: dfs.TypeFile | 0o644}}})
	return dfs.Ino(ino)
}

// append writes a record of one piece to all servers of the chunk.
func (s *scribe) append(data []byte, in dfs.Intent) dfs.Extent {
	s.c.t.Helper()
	in.Len = uint32(len(data))
	e := dfs.Extent{Off: in.Off, Len: in.Len, Chunk: s.chunk, Record: s.end, RecordLen: in.Len}
	fragments, err := code.Encode(s.chunk.Layout(), data)
	s.c.ok(err)
	for i, id := range s.m.ActingOf(s.chunk) {
		conn, err := s.c.Pool.Conn(s.m.Server(id).Addr)
		s.c.ok(err)
		stream, err := chunkpb.NewChunkClient(conn).Append(s.c.t.Context())
		s.c.ok(err)
		s.c.ok(rpc.Send(stream, &chunkpb.AppendRequest{
			Cluster: uint64(s.c.Pool.Cluster()), Chunk: uint64(s.chunk), Fragment: uint32(i), Session: s.session.Session, Epoch: uint64(s.m.Epoch),
			Offset: s.end, RecordLen: in.Len, Crcs: fragments[i].CRCs, Data: fragments[i].Data, Intents: dfs.AppendIntents(nil, []dfs.Intent{in}),
		}, func() {}))
		r, err := stream.Recv()
		if err != nil || r.Errno != 0 {
			s.c.t.Fatalf("append: %v, %v", r, err)
		}
	}
	s.end += uint32(dfs.RecordSpace(len(data)))
	return e
}

// commit makes a piece part of its file, and says how far the chunk is on disk.
func (s *scribe) commit(in dfs.Intent, e dfs.Extent) {
	s.c.t.Helper()
	servers := make([]uint64, 0, 3)
	for _, id := range s.m.ActingOf(s.chunk) {
		servers = append(servers, uint64(id))
	}
	s.change(&metapb.Mutation{Op: &metapb.Mutation_Commit{Commit: &metapb.Commit{
		Files:  []*metapb.FileCommit{{Ino: uint64(in.Ino), Extents: rpc.ExtentsToProto([]dfs.Extent{e}), SizeMin: e.End(), Mtime: rpc.TimeToProto(in.Mtime), Seq: in.Seq}},
		Chunks: []*metapb.ChunkCommit{{Chunk: uint64(s.chunk), Committed: s.end, Servers: servers}},
	}}})
}

func (c *Cluster) ok(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// The leader finds an acknowledged record when the session ends, although another file's commit has moved the
// chunk's committed length past it.
func TestWhatWasSyncedBeforeAnotherFilesCommitOutlivesItsClient(t *testing.T) {
	c := Start(t, Options{ChunkServers: 3, SessionTTL: 2 * time.Second})
	s := newScribe(c)
	f, other := s.create("f"), s.create("other")
	now := dfs.Time{Sec: 1e9}
	first := dfs.Intent{Ino: f, Mtime: now, Seq: 1}
	s.commit(first, s.append([]byte("one "), first))
	s.append([]byte("two "), dfs.Intent{Ino: f, Off: 4, Mtime: now, Seq: 2, Prev: 1}) // acknowledged, and not committed
	third := dfs.Intent{Ino: other, Mtime: now, Seq: 3}
	s.commit(third, s.append([]byte("others"), third))
	s.append([]byte("three"), dfs.Intent{Ino: f, Off: 8, Mtime: now, Seq: 4, Prev: 2})
	// The client is silent from here on.
	b := user{t, "B", c.Client()}
	c.Eventually("the end of the session", func() error {
		st, err := c.Status()
		if err == nil && len(st.Sessions) > 1 {
			err = fmt.Errorf("%d sessions", len(st.Sessions))
		}
		return err
	})
	b.contents(f, []byte("one two three"))
	b.contents(other, []byte("others"))
}

// Power is lost everywhere while a client writes two records, which are not synced and so not acknowledged. The
// second one reached the disks whole, and of the first one only the header. The torn record must not replace
// the file's bytes, and the chunk can be restored. If two servers have it whole, it counts: the third copy could as well
// have rotted after the acknowledgement.
func TestWhatAPowerCutToreIsNotCommitted(t *testing.T) {
	t.Run("everywhere", func(t *testing.T) { tornRecord(t, 3) })
	t.Run("on one server", func(t *testing.T) { tornRecord(t, 1) })
}

func tornRecord(t *testing.T, servers int) {
	c := Start(t, Options{ChunkServers: 3, SessionTTL: 2 * time.Second})
	s := newScribe(c)
	f, other := s.create("f"), s.create("other")
	now := dfs.Time{Sec: 1e9}
	synced := content(1, 9000)
	first := dfs.Intent{Ino: f, Mtime: now, Seq: 1}
	s.commit(first, s.append(synced, first))
	second := dfs.Intent{Ino: other, Mtime: now, Seq: 2}
	s.commit(second, s.append([]byte("others"), second))
	torn := s.append(content(2, 9000), dfs.Intent{Ino: f, Mtime: now, Seq: 3, Prev: 1})
	s.append([]byte("more"), dfs.Intent{Ino: other, Off: 6, Mtime: now, Seq: 4, Prev: 2})
	for i, server := range c.chunks {
		c.Kill(server.name)
		if i >= servers {
			continue
		}
		for _, name := range chunkFiles(t, server.dir) {
			flipAt(t, name, int64(torn.Record)+int64(dfs.RecordHead(9000))+5000)
		}
	}
	for _, server := range c.chunks {
		c.Restart(server.name)
	}
	c.Eventually("the end of the session", func() error {
		st, err := c.Status()
		if err == nil && len(st.Sessions) > 0 {
			err = fmt.Errorf("%d sessions", len(st.Sessions))
		}
		return err
	})
	if servers == 1 {
		synced = content(2, 9000)
	}
	user{t, "B", c.Client()}.contents(f, synced)
	c.whole()
}

// Two servers come back with old copies of their folders, and only the third has the last fsyncs.
func TestOneCopyOfTheLastFsyncsIsEnough(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, SessionTTL: 2 * time.Second})
	s := newScribe(c)
	f, now := s.create("f"), dfs.Time{Sec: 1e9}
	first := dfs.Intent{Ino: f, Mtime: now, Seq: 1}
	s.commit(first, s.append(content(1, 9000), first))
	last := s.append(content(2, 9000), dfs.Intent{Ino: f, Mtime: now, Seq: 2, Prev: 1})
	for _, server := range c.chunks {
		c.Kill(server.name)
	}
	for _, server := range c.chunks[:2] {
		for _, name := range chunkFiles(t, server.dir) {
			c.ok(os.Truncate(name, int64(last.Record)))
		}
	}
	for _, server := range slices.Backward(c.chunks) {
		c.Restart(server.name)
	}
	c.Eventually("three whole copies", func() error {
		for _, server := range c.chunks {
			if !slices.ContainsFunc(chunkFiles(t, server.dir), func(name string) bool {
				stored, _ := os.ReadFile(name) // a repair may be replacing it
				return bytes.Contains(stored, content(2, 9000)[:100])
			}) {
				return fmt.Errorf("%s lacks the record", server.name)
			}
		}
		return nil
	})
	user{t, "B", c.Client()}.contents(f, content(2, 9000))
}
