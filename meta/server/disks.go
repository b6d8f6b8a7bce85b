package server

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"dfs"
	"dfs/proto/adminpb"
	"dfs/proto/chunkpb"
)

// Bounds of Disks.
const (
	disksAsked   = 64          // servers at once
	disksTimeout = time.Second // for all of them
)

// Disks asks all chunk servers for their data folders.
func (s *Server) Disks(ctx context.Context, _ *adminpb.DisksRequest) (*adminpb.DisksReply, error) {
	if s.leading.Load() == nil {
		return nil, s.notReady()
	}
	ctx, cancel := context.WithTimeout(ctx, disksTimeout)
	defer cancel()
	servers := slices.DeleteFunc(slices.Clone(s.mapNow().Servers), func(x dfs.Server) bool { return x.State == dfs.ServerGone })
	slices.SortFunc(servers, func(a, b dfs.Server) int { return strings.Compare(a.Name, b.Name) })
	disks := make([][]*adminpb.Disk, len(servers))
	var g errgroup.Group
	g.SetLimit(disksAsked)
	for i := range servers {
		g.Go(func() error { disks[i] = s.disksOf(ctx, &servers[i]); return nil })
	}
	err := g.Wait()
	return &adminpb.DisksReply{Disks: slices.Concat(disks...)}, err
}

func (s *Server) disksOf(ctx context.Context, server *dfs.Server) (disks []*adminpb.Disk) {
	class := s.mapNow().Classes().Name(server.Class)
	var r *chunkpb.DisksReply
	conn, err := s.pool.ConnTo(server.Addr, server.ID)
	if err == nil {
		r, err = chunkpb.NewChunkClient(conn).Disks(ctx, &chunkpb.DisksRequest{Cluster: s.cluster.Load()}, grpc.WaitForReady(false))
	}
	if err != nil {
		return []*adminpb.Disk{{Server: server.Name, State: "unknown", Class: class}}
	}
	for _, d := range r.Disks {
		disks = append(disks, &adminpb.Disk{Server: server.Name, Dir: d.Dir, State: d.State, TotalBytes: d.TotalBytes, FreeBytes: d.FreeBytes, Class: class, Encrypted: d.Encrypted})
	}
	return disks
}
