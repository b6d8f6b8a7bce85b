package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"dfs"
	store "dfs/chunk"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// TestStrangersAreNoDaemons calls masters and chunk servers as a program that falsely claims to be one of them. The
// daemons ask the named daemon, and refuse.
func TestStrangersAreNoDaemons(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3})
	fs := c.Client() // it keeps its chunk open
	c.ok(fs.WriteFile(t.Context(), root, "/kept", content(1, 100_000), 0o644))
	leader := c.Master(c.Leader())
	server := c.ChunkServer("chunk-1")
	follower := c.masters[slices.IndexFunc(c.masters, func(m *master) bool { return m.name != c.Leader() })]

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	hello := func(addr string) *metapb.HelloReply {
		h, err := metapb.NewClusterClient(c.conn(addr)).Hello(ctx, &metapb.HelloRequest{})
		c.ok(err)
		return h
	}
	head := hello(leader.Addr())
	open := c.openChunk(server.Store())

	// As itself, as a program that has an id of its own, and as one that has a daemon's id.
	callers := map[string]*rpc.Pool{"no daemon": c.Pool}
	for name, id := range map[string]dfs.NodeID{"an unknown daemon": 77, "the leader": dfs.NodeID(head.Node), "chunk-1": server.ID()} {
		p := rpc.NewPool(dfs.ClusterID(head.Cluster), nil)
		defer p.Close()
		p.Identify(id)
		callers[name] = p
	}
	for name, pool := range callers {
		conn := func(addr string) *grpc.ClientConn {
			conn, err := pool.Conn(addr)
			c.ok(err)
			return conn
		}
		refused := func(what string, err error) {
			t.Helper()
			if status.Code(err) != codes.PermissionDenied {
				t.Errorf("%s as %s: %v", what, name, err)
			}
		}
		masters, chunks := metapb.NewClusterClient(conn(leader.Addr())), chunkpb.NewChunkClient(conn(server.Addr()))
		id := uint64(server.ID())
		_, err := masters.Repairs(ctx, &metapb.RepairsRequest{Server: id, Lack: []uint64{uint64(open)}})
		refused("a report of a lost chunk", err)
		_, err = masters.ReportChunks(ctx, &metapb.ReportChunksRequest{Server: id, Chunks: []uint64{uint64(open)}})
		refused("a report of chunks", err)
		_, err = metapb.NewClusterClient(conn(follower.addr)).Leave(ctx, &metapb.LeaveRequest{Cluster: head.Cluster, Nanos: int64(time.Minute)})
		refused("a drill of a master", err)
		_, err = chunks.Leave(ctx, &chunkpb.LeaveRequest{Cluster: head.Cluster, Nanos: int64(time.Minute)})
		refused("a drill of a chunk server", err)
		_, err = chunks.Seal(ctx, &chunkpb.SealRequest{Cluster: head.Cluster, Chunk: uint64(open), Key: 1})
		refused("the end of a chunk", err)
		backup, err := chunks.PutBackup(ctx)
		c.ok(err)
		_ = backup.Send(&chunkpb.PutBackupPart{Info: &chunkpb.BackupInfo{Cluster: head.Cluster}, Keep: 1})
		_, err = backup.CloseAndRecv()
		refused("a backup", err)
		pieces, err := chunks.PutPieces(ctx)
		c.ok(err)
		_ = pieces.Send(&chunkpb.PutBackupPart{Info: &chunkpb.BackupInfo{Cluster: head.Cluster}, Keep: 1})
		_, err = pieces.Recv()
		refused("a backup in pieces", err)
		_, err = metapb.NewErrandClient(conn(follower.addr)).SearchRows(ctx, &metapb.SearchRowsRequest{})
		refused("an errand", err)

		for _, from := range []struct {
			id   uint64
			addr string
		}{{77, "127.0.0.1:1"}, {head.Node, leader.Addr()}} {
			signed := metadata.AppendToOutgoingContext(ctx, "dfs-raft-node", fmt.Sprintf("%x", from.id), "dfs-raft-addr", from.addr)
			stream, err := metapb.NewRaftClient(conn(follower.addr)).Messages(signed)
			c.ok(err)
			refused(fmt.Sprintf("Raft messages of %x", from.id), stream.RecvMsg(&metapb.RaftDone{}))
		}
	}

	// A server that runs does not move.
	_, err := metapb.NewClusterClient(c.conn(leader.Addr())).Join(ctx, &metapb.JoinRequest{
		Server: &metapb.Server{Id: uint64(server.ID()), Name: "chunk-1", Addr: "127.0.0.1:1", Weight: 1}, Cluster: head.Cluster,
	})
	if status.Code(err) != codes.AlreadyExists || !strings.Contains(err.Error(), server.Addr()) {
		t.Errorf("another address for a server that runs: %v", err)
	}
	if now := hello(leader.Addr()); now.Term != head.Term || !now.Leading {
		t.Errorf("the masters have elected another leader: %v, then %v", head, now)
	}
	if c.openChunk(server.Store()) != open {
		t.Error("the chunk is sealed")
	}
	c.WaitHealthy()
}

// conn connects as a program that is no daemon.
func (c *Cluster) conn(addr string) *grpc.ClientConn {
	conn, err := c.Pool.Conn(addr)
	c.ok(err)
	return conn
}

// openChunk returns a chunk that a client writes.
func (c *Cluster) openChunk(s *store.Store) (id dfs.ChunkID) {
	c.Eventually("open chunk", func() error {
		s.List(func(i store.Info) bool {
			if !i.Sealed {
				id = i.Chunk
			}
			return i.Sealed
		})
		if id == 0 {
			return errors.New("all are sealed")
		}
		return nil
	})
	return id
}
