package server

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/chunk"
	"dfs/chunk/record"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// check refuses a request that names another cluster. A request without a cluster passes, because the call
// itself was checked.
func (s *Server) check(cluster uint64) error {
	if own := s.store.Cluster(); cluster != 0 && dfs.ClusterID(cluster) != own {
		return status.Errorf(codes.FailedPrecondition, "wrong cluster: the request is of cluster %s, this server is of cluster %s",
			dfs.ClusterID(cluster), own)
	}
	return s.gone()
}

// Memory for replies to reads. A read that hangs in the kernel keeps its buffer, so each disk has a share of its own:
// with a common one, a hung disk would stop the reads of all others.
const (
	readBytesAll = 256 << 20 // is divided among the disks
	readBytesMin = 8 << 20   // of one disk
	readBytesMax = 64 << 20  // of one disk
)

// newReadShares returns a share for each result of chunk.Store.DiskOf.
func newReadShares(disks int) []*share {
	shares := []*share{newShare(readBytesMin)}
	for range disks {
		shares = append(shares, newShare(min(max(readBytesAll/int64(disks), readBytesMin), readBytesMax)))
	}
	return shares
}

// Read returns pages of a record with their checksums.
func (s *Server) Read(ctx context.Context, req *chunkpb.ReadRequest) (*chunkpb.ReadReply, error) {
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	s.busy.note(time.Now())
	p := record.Piece{
		Chunk: dfs.ChunkID(req.Chunk), Fragment: req.Fragment, Record: req.Record, Off: req.Off, Len: req.Len, Unchecked: req.Unchecked,
	}
	disk, err := s.store.DiskOf(p.Chunk)
	if err != nil { // the read would hang
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if err := s.mayRead(ctx, req); err != nil {
		errno, text := verdict(err)
		return &chunkpb.ReadReply{Errno: errno, Error: text}, nil
	}
	more := req.More[:min(len(req.More), moreMax)]
	bytes := p.BufBytes() + len(more)*dfs.PageBytes
	release, err := s.reading[disk].take(ctx, int64(bytes))
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	buf := rpc.Alloc(bytes)
	free := func() {
		rpc.Free(buf)
		release()
	}
	began := time.Now()
	got, err := s.store.Read(p, buf)
	if err != nil {
		free()
		errno, text := verdict(err)
		if dfs.Errno(errno) == dfs.EIO {
			s.suspect(p.Chunk)
		}
		return &chunkpb.ReadReply{Errno: errno, Error: text}, nil
	}
	if len(more) > 0 && len(got.CRCs) == 1 {
		got = s.readMore(ctx, p, more, got)
	}
	if !rpc.FreeAfterReply(ctx, free) {
		release() // the garbage collector frees buf
	}
	return &chunkpb.ReadReply{Off: got.Off, Crcs: got.CRCs, Data: got.Data, DiskNanos: int64(time.Since(began))}, nil
}

// moreMax is the most records that a reply has behind its first.
const moreMax = dfs.RecordBytes/dfs.PageBytes - 1

// readMore adds the first pages of further records to a reply, in its buffer. It stops at a record that cannot be
// read, or needs the leader's consent. The client's next request begins with that one, and gets the reason.
func (s *Server) readMore(ctx context.Context, p record.Piece, records []uint32, got record.Pages) record.Pages {
	caller := rpc.Identity(ctx)
	got.CRCs = append(make([]uint32, 0, 1+len(records)), got.CRCs...) // the first is in a cached header
	p.Off, p.Len = 0, dfs.PageBytes
	for _, p.Record = range records {
		if ctx.Err() != nil || !s.mayUseNow(caller, p.Chunk, p.Record) {
			break
		}
		next, err := s.store.Read(p, got.Data[len(got.Data):])
		if err != nil {
			break
		}
		got.Data, got.CRCs = append(got.Data, next.Data...), append(got.CRCs, next.CRCs...)
	}
	return got
}

// Seal ends a chunk, for the client that writes it or for a master.
func (s *Server) Seal(ctx context.Context, req *chunkpb.SealRequest) (*chunkpb.SealReply, error) {
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	if key := s.store.Key(dfs.ChunkID(req.Chunk)); key != 0 && key != req.Key {
		if err := s.fromMaster(ctx); err != nil {
			return nil, err
		}
	}
	end, err := s.store.Seal(dfs.ChunkID(req.Chunk))
	errno, _ := verdict(err)
	return &chunkpb.SealReply{Errno: errno, End: end}, nil
}

// Intents lists the intents in the records of a sealed chunk.
func (s *Server) Intents(_ context.Context, req *chunkpb.IntentsRequest) (*chunkpb.IntentsReply, error) {
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	list, err := s.store.Intents(dfs.ChunkID(req.Chunk), req.From)
	if err != nil {
		errno, text := verdict(err)
		return &chunkpb.IntentsReply{Errno: errno, Error: text}, nil
	}
	out := &chunkpb.IntentsReply{Fragment: list.Fragment, Session: uint64(list.Session), End: list.End, Next: list.Next, Recovered: list.Recovered}
	for _, r := range list.Records {
		out.Records = append(out.Records, &chunkpb.IntentsReply_Record{Record: r.Record, RecordLen: r.RecordLen, End: r.End, Intents: r.Intents})
	}
	return out, nil
}

// Stat returns the state of some chunks.
func (s *Server) Stat(_ context.Context, req *chunkpb.StatRequest) (*chunkpb.StatReply, error) {
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	if len(req.Chunks) > statMax {
		return nil, status.Errorf(codes.InvalidArgument, "stat of %d chunks, at most %d at once", len(req.Chunks), statMax)
	}
	out := &chunkpb.StatReply{Chunks: make([]*chunkpb.ChunkInfo, len(req.Chunks))}
	for i, id := range req.Chunks {
		info, ok := s.store.Stat(dfs.ChunkID(id))
		if !ok || info.Damaged {
			out.Chunks[i] = &chunkpb.ChunkInfo{Chunk: id, Missing: true, Disk: info.Dir}
			continue
		}
		out.Chunks[i] = infoToProto(info)
	}
	return out, nil
}

func infoToProto(i chunk.Info) *chunkpb.ChunkInfo {
	return &chunkpb.ChunkInfo{Chunk: uint64(i.Chunk), Fragment: i.Fragment, End: i.End, Sealed: i.Sealed, Disk: i.Dir}
}

// List streams the state of all fragments that can be served.
func (s *Server) List(req *chunkpb.ListRequest, out grpc.ServerStreamingServer[chunkpb.ListReply]) error {
	if err := s.check(req.Cluster); err != nil {
		return err
	}
	var err error
	page := make([]*chunkpb.ChunkInfo, 0, listPage)
	sent := time.Now()
	s.store.List(func(i chunk.Info) bool {
		if !i.Damaged {
			page = append(page, infoToProto(i))
		}
		if len(page) == listPage || time.Since(sent) >= listPause {
			sent = time.Now()
			err = out.Send(&chunkpb.ListReply{Chunks: page})
			page = make([]*chunkpb.ChunkInfo, 0, listPage) // gRPC may still read the old one
		}
		return err == nil
	})
	if err == nil && len(page) > 0 {
		err = out.Send(&chunkpb.ListReply{Chunks: page})
	}
	return err
}

// Ping succeeds if the server can work: one working disk is enough.
func (s *Server) Ping(ctx context.Context, req *chunkpb.PingRequest) (*chunkpb.PingReply, error) {
	if s.revoked.has(uint64(rpc.Caller(ctx))) { // an old master learns of a recovery, also in a cluster without certificates
		return nil, rpc.ErrRevoked
	}
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	if err := s.store.Works(); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	f := s.figures()
	trouble := uint32(f.Trouble)
	out := &chunkpb.PingReply{Server: uint64(s.store.Node()), TotalBytes: f.Total, FreeBytes: f.Free, Version: s.cfg.Version, Files: s.secretFor(ctx), Trouble: &trouble, KnowsClasses: true}
	return s.testify(ctx, req, out), nil
}

// Disks lists the data folders.
func (s *Server) Disks(_ context.Context, req *chunkpb.DisksRequest) (*chunkpb.DisksReply, error) {
	if err := s.check(req.Cluster); err != nil {
		return nil, err
	}
	out := &chunkpb.DisksReply{}
	for _, d := range s.store.Disks() {
		out.Disks = append(out.Disks, &chunkpb.DisksReply_Disk{Dir: []byte(d.Dir), State: d.State, TotalBytes: d.Total, FreeBytes: d.Free, Encrypted: s.cfg.encrypted[d.Dir]})
	}
	return out, nil
}
