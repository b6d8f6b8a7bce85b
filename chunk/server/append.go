package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/chunk"
	"dfs/internal/wait"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// carryMax is the size, in bytes, up to which the receiving goroutine syncs an append itself, if no other
// append has arrived. During the sync of a larger one it is better to receive the next.
const carryMax = 32 << 10

// stream is one Append call.
type stream struct {
	server  *Server
	out     grpc.BidiStreamingServer[chunkpb.AppendRequest, chunkpb.AppendReply]
	slots   chan struct{} // one for each append without a reply yet
	pending sync.WaitGroup
	hops    map[string]*hop // by address; used by the receiving goroutine only
	caller  auth.Identity

	sendMu sync.Mutex // gRPC allows one sender at a time
}

// Append serves a stream of appends. It receives them in order, so it writes the records of a chunk in
// order. It replies when the syncs end.
func (s *Server) Append(out grpc.BidiStreamingServer[chunkpb.AppendRequest, chunkpb.AppendReply]) error {
	ctx, cancel := context.WithCancel(out.Context())
	st := &stream{server: s, out: out, slots: make(chan struct{}, streamPending), hops: map[string]*hop{}, caller: rpc.Identity(ctx)}
	err := st.receive(ctx)
	if err != nil {
		cancel() // no append waits for the next hops any more
	}
	st.pending.Wait()
	cancel()
	for _, h := range st.hops {
		h.wg.Wait()
	}
	return err
}

func (st *stream) receive(ctx context.Context) error {
	for {
		req, err := st.out.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if own := st.server.store.Cluster(); dfs.ClusterID(req.Cluster) != own {
			rpc.Free(req.Data)
			return status.Errorf(codes.FailedPrecondition, "wrong cluster: the append is of cluster %s, this server is of cluster %s",
				dfs.ClusterID(req.Cluster), own)
		}
		if err := st.server.gone(); err != nil {
			rpc.Free(req.Data)
			return err
		}
		select {
		case st.slots <- struct{}{}:
		case <-ctx.Done():
			rpc.Free(req.Data)
			return ctx.Err()
		}
		release, err := st.server.appendRoom(ctx, req)
		if err != nil {
			rpc.Free(req.Data)
			return status.FromContextError(err).Err()
		}
		st.pending.Add(1)
		st.server.busy.note(time.Now())
		st.handle(ctx, req, release)
	}
}

// reply sends a reply, and ends its append. A client that gets no reply finds out by itself.
func (st *stream) reply(r *chunkpb.AppendReply) {
	r.Disks = uint32(len(st.server.cfg.Dirs))
	st.sendMu.Lock()
	_ = st.out.Send(r)
	st.sendMu.Unlock()
	<-st.slots
	st.pending.Done()
}

// verdict returns the errno and the text of an error. An error without an errno is EIO.
func verdict(err error) (uint32, string) {
	if err == nil {
		return 0, ""
	}
	e := dfs.EIO
	errors.As(err, &e)
	return uint32(e), err.Error()
}

// appendRoom waits for memory for an append that goes on to the next server. It waits only for appends with as many
// servers before them. These wait for appends with fewer, so servers never wait for each other in a circle.
func (s *Server) appendRoom(ctx context.Context, req *chunkpb.AppendRequest) (release func(), err error) {
	n := min(len(req.Forward), len(s.appending))
	if n == 0 {
		return func() {}, nil
	}
	return s.appending[n-1].take(ctx, int64(len(req.Data)))
}

// handle passes an append to the next hop, if there is one, and writes it here at the same time. It calls release when
// its data is not needed any more.
func (st *stream) handle(ctx context.Context, req *chunkpb.AppendRequest, release func()) {
	s := st.server
	r := chunk.Record{
		Chunk: dfs.ChunkID(req.Chunk), Fragment: req.Fragment, Session: dfs.SessionID(req.Session), Epoch: dfs.Epoch(req.Epoch),
		Offset: req.Offset, RecordLen: req.RecordLen, CRCs: req.Crcs, Data: req.Data, Intents: req.Intents, Key: req.Key,
	}
	free := func() {
		rpc.Free(req.Data)
		release()
	}
	next, err := st.next(ctx, req)
	if err == nil {
		err = s.belongs(r)
	}
	if err == nil {
		err = s.mayUse(ctx, st.caller, r.Chunk, 0, 0, 0)
	}
	if err != nil {
		free()
		errno, text := verdict(err)
		st.reply(&chunkpb.AppendReply{Id: req.Id, Errno: errno, Error: text})
		return
	}
	began := time.Now()
	if next == nil {
		submit := s.store.Submit
		if len(req.Data) <= carryMax && rpc.Idle(ctx) {
			submit = s.store.Carry
		}
		r.Release = free
		submit(r, func(end uint32, err error) {
			errno, text := verdict(s.store.ForWriter(err))
			st.reply(&chunkpb.AppendReply{Id: req.Id, Errno: errno, Error: text, End: end, DiskNanos: int64(time.Since(began))})
		})
		return
	}
	// The own write and the next hop end in any order: the second one replies. The same two use the data: the
	// second one frees it.
	both := &pair{}
	data := &pair{}
	freeOnce := func() {
		if data.second() {
			free()
		}
	}
	next.forward(req, freeOnce, func(later *chunkpb.AppendReply) {
		both.set(func(r *chunkpb.AppendReply) {
			if r.HopNanos = append(later.HopNanos, later.DiskNanos); r.Errno == 0 && later.Errno != 0 {
				r.Errno, r.Error, r.Failed = later.Errno, later.Error, later.Failed
			}
		}, req.Id, st.reply)
	})
	r.Release = freeOnce
	s.store.Submit(r, func(end uint32, err error) {
		both.set(func(r *chunkpb.AppendReply) {
			r.End, r.DiskNanos = end, int64(time.Since(began))
			if err != nil { // an error of this server comes first
				r.Failed = 0
				r.Errno, r.Error = verdict(s.store.ForWriter(err))
			}
		}, req.Id, st.reply)
	})
}

// pair joins the results of the own write and of the next hop.
type pair struct {
	mu    sync.Mutex
	once  bool
	reply chunkpb.AppendReply
}

// second returns false at its first call, then true.
func (p *pair) second() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.once
	p.once = true
	return was
}

// set adds one result to the reply. The second call sends the reply.
func (p *pair) set(part func(*chunkpb.AppendReply), id uint64, send func(*chunkpb.AppendReply)) {
	p.mu.Lock()
	part(&p.reply)
	last := p.once
	p.once = true
	p.mu.Unlock()
	if last {
		p.reply.Id = id // +checklocksignore: both halves are done
		send(&p.reply)  // +checklocksignore: both halves are done
	}
}

// belongs refuses the first record of a chunk that lives on another server. It does so only if this server's
// map is at least as new as the client's. The leader would refuse the commit.
func (s *Server) belongs(r chunk.Record) error {
	m := s.clusterMap.Load()
	if r.Offset != dfs.FirstRecord || m == nil || m.Epoch < r.Epoch || m.Buckets == 0 || !r.Chunk.Layout().Valid() {
		return nil
	}
	home := m.Home[r.Chunk.PG(m.Buckets)]
	if home == nil || int64(r.Fragment) < int64(len(home)) && home[r.Fragment] == s.store.Node() {
		return nil
	}
	return fmt.Errorf("chunk %s does not live on server %s in epoch %d: %w", r.Chunk, s.cfg.Name, m.Epoch, dfs.ESTALE)
}

// mapWait is how long an append waits for the map that has its next hop.
const mapWait = time.Second

// next returns the connection to the next hop of an append, or nil if this server is the last one. It connects
// only to servers of the cluster map.
func (st *stream) next(ctx context.Context, req *chunkpb.AppendRequest) (*hop, error) {
	if len(req.Forward) == 0 {
		return nil, nil
	}
	if dfs.ChunkID(req.Chunk).Layout().Data() != 1 || len(req.Forward) >= dfs.CopiesMax {
		return nil, fmt.Errorf("%d hops for a chunk of %s: %w", len(req.Forward), dfs.ChunkID(req.Chunk).Layout(), dfs.EINVAL)
	}
	addr := req.Forward[0].GetAddr()
	if h := st.hops[addr]; h != nil && !h.ended() {
		return h, nil
	}
	id, ok := st.server.serverAt(ctx, addr, dfs.Epoch(req.Epoch))
	if !ok {
		return nil, fmt.Errorf("next hop %.100q is not a server of the cluster map: %w", addr, dfs.EINVAL)
	}
	if old := st.hops[addr]; old != nil {
		old.wg.Wait()
	}
	h := newHop(ctx, st.server, addr, id)
	st.hops[addr] = h
	return h, nil
}

// serverAt finds the server with an address. If the client has a newer map, it waits for that map.
func (s *Server) serverAt(ctx context.Context, addr string, epoch dfs.Epoch) (dfs.NodeID, bool) {
	for deadline := time.Now().Add(mapWait); ; {
		m := s.clusterMap.Load()
		if m != nil {
			for i := range m.Servers {
				if m.Servers[i].Addr == addr && m.Servers[i].State != dfs.ServerGone {
					return m.Servers[i].ID, m.Servers[i].ID != s.store.Node()
				}
			}
		}
		if m != nil && m.Epoch >= epoch || time.Now().After(deadline) {
			return 0, false
		}
		if !wait.For(ctx, mapWait/50) {
			return 0, false
		}
	}
}
