package cluster

import (
	"context"

	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/client"
	"dfs/internal/disk"
	metaserver "dfs/meta/server"
	"dfs/proto/authpb"
)

// Access returns how a program of another module reaches a cluster in memory as an admin, by a network of its own.
func (c *Cluster) Access(name string) (client.Config, *Wire) {
	w, cfg := &Wire{name: name, under: c.dialer(name)}, c.clientConfig(0)
	if cfg.Dialer, cfg.Keys = w.dial, auth.NewRing(); c.o.Security != metaserver.SecurityNone {
		cfg.Keys = c.admin()
	}
	return cfg, w
}

// Outage ends all connections, or makes them silent, until mend.
func (w *Wire) Outage(silent bool) (mend func()) {
	w.cut(silent)
	return w.mend
}

func (c *Cluster) token(req *authpb.NewTokenRequest) *auth.Token {
	c.t.Helper()
	var t auth.Token
	err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := authpb.NewAuthClient(conn).NewToken(ctx, req)
		if err == nil {
			t, err = auth.ParseToken(r.Token)
		}
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return &t
}

// tokenOf makes a token for a chunk server in memory, which cannot read the files of a master.
func (c *Cluster) tokenOf(s *chunk) *auth.Token {
	if s.token == nil && c.o.Mem && c.o.Security == metaserver.SecurityRequired {
		s.token = c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Chunk)}})
	}
	return s.token
}

// Calls counts what clients and admins have asked the leader.
func (c *Cluster) Calls() int { return int(c.metric("calls_total")) }

// metric returns a gauge or a counter of the leader.
func (c *Cluster) metric(name string) (sum float64) {
	m, _ := c.find(c.Leader())
	families, err := m.metrics.Gather()
	if err != nil {
		c.t.Error(err)
	}
	for _, f := range families {
		if f.GetName() == "dfs_master_"+name {
			for _, x := range f.Metric {
				sum += x.GetGauge().GetValue() + x.GetCounter().GetValue()
			}
		}
	}
	return sum
}

// Folder returns where a master has its data.
func (c *Cluster) Folder(master string) (disk.FS, string) {
	m, _ := c.find(master)
	return m.fs, m.dir
}
