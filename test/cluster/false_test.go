package cluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
	"dfs/client"
	metaserver "dfs/meta/server"
	"dfs/proto/authpb"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// impostor is a server that claims to be a daemon of the cluster. It counts the tokens and requests that it receives.
type impostor struct {
	cluster dfs.ClusterID
	secrets atomic.Int64 // tokens
	calls   atomic.Int64 // of programs with a certificate
}

// The services of an impostor.
type (
	falseAuth struct {
		authpb.UnimplementedAuthServer
		*impostor
	}
	falseCluster struct {
		metapb.UnimplementedClusterServer
		*impostor
	}
	falseChunk struct {
		chunkpb.UnimplementedChunkServer
		*impostor
	}
)

func (i falseAuth) Describe(context.Context, *authpb.DescribeRequest) (*authpb.DescribeReply, error) {
	return &authpb.DescribeReply{Cluster: uint64(i.cluster), Offered: true, Required: true}, nil
}

func (i falseAuth) Join(context.Context, *authpb.JoinRequest) (*authpb.JoinReply, error) {
	i.secrets.Add(1)
	return nil, errors.New("no")
}

func (i falseCluster) Hello(context.Context, *metapb.HelloRequest) (*metapb.HelloReply, error) {
	i.calls.Add(1)
	return &metapb.HelloReply{Cluster: uint64(i.cluster), Node: 1, Leader: 1, Leading: true, Term: 1 << 40}, nil
}

func (i falseChunk) Read(context.Context, *chunkpb.ReadRequest) (*chunkpb.ReadReply, error) {
	i.calls.Add(1)
	return &chunkpb.ReadReply{Data: make([]byte, 4096)}, nil
}

func (i falseChunk) Append(grpc.BidiStreamingServer[chunkpb.AppendRequest, chunkpb.AppendReply]) error {
	i.calls.Add(1)
	return nil
}

// admitsAll is a guard that refuses nothing.
type admitsAll struct{}

func (admitsAll) Admit(auth.Identity, string, any) error { return nil }
func (admitsAll) Open() bool                             { return true }
func (admitsAll) Revoked(auth.Identity) bool             { return false }

// pretend serves an impostor at an address, with some certificate or none.
func (c *Cluster) pretend(addr string, ring *auth.Ring) (i *impostor, at string) {
	c.t.Helper()
	l, err := net.Listen("tcp", addr)
	c.ok(err)
	i = &impostor{cluster: c.Pool.Cluster()}
	s := rpc.NewServer(func() dfs.ClusterID { return i.cluster })
	authpb.RegisterAuthServer(s, falseAuth{impostor: i})
	metapb.RegisterClusterServer(s, falseCluster{impostor: i})
	chunkpb.RegisterChunkServer(s, falseChunk{impostor: i})
	s.Secure(ring, admitsAll{})
	s.ServeLocal(l.Addr().String())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Serve(l) })
	c.t.Cleanup(func() { s.Stop(); wg.Wait() })
	return i, l.Addr().String()
}

// foreign makes the certificate of a daemon by another authority, which has the name of the cluster's.
func (c *Cluster) foreign(role auth.Role, id uint64) *auth.Ring {
	c.t.Helper()
	a, err := auth.NewAuthority(c.Pool.Cluster())
	c.ok(err)
	k, err := a.Issue(auth.Identity{ID: id, Role: role, Cluster: c.Pool.Cluster()})
	c.ok(err)
	return auth.NewRing(k)
}

// TestFalseMaster puts servers that are no masters of the cluster beside the real ones. They get no token and no request,
// and programs find the real masters.
func TestFalseMaster(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, Security: metaserver.SecurityRequired})
	mount := &authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}}
	keys, err := c.join(auth.Mount, c.token(mount))
	c.ok(err)
	for name, ring := range map[string]*auth.Ring{"without a certificate": auth.NewRing(), "of another authority": c.foreign(auth.Master, 1)} {
		t.Run(name, func(t *testing.T) {
			i, addr := c.pretend("127.0.0.1:0", ring)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			alone := rpc.Enroll{Masters: []string{addr}, Token: c.token(mount), Role: auth.Mount}
			if _, err := alone.Get(ctx); err == nil {
				t.Error("a false master admits a program")
			}
			among := append([]string{addr}, c.Masters()...)
			e := rpc.Enroll{Masters: among, Token: c.token(mount), Role: auth.Mount}
			if _, err := e.Get(t.Context()); err != nil {
				t.Errorf("a program with a token, where one of the masters is false: %v", err)
			}
			cfg := c.clientConfig(10 * time.Second)
			cfg.Keys, cfg.Masters = auth.NewRing(keys), among
			fs, err := client.Dial(t.Context(), cfg)
			if err != nil {
				t.Fatalf("a mount, where one of the masters is false: %v", err)
			}
			if err := errors.Join(fs.WriteFile(t.Context(), root, "/"+name, []byte("x"), 0o644), fs.Close()); err != nil {
				t.Error(err)
			}
			if i.secrets.Load() > 0 || i.calls.Load() > 0 {
				t.Errorf("the false master has got %d tokens and %d requests", i.secrets.Load(), i.calls.Load())
			}
		})
	}
}

// TestFalseChunkServer puts a server at the address of a chunk server that is down. Clients send it no bytes and believe
// none of its own.
func TestFalseChunkServer(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 4, Security: metaserver.SecurityRequired})
	files := c.writeSome("before")
	server := c.ChunkServer("chunk-1")
	addr, id := server.Addr(), uint64(server.ID())
	c.Kill("chunk-1")
	i, _ := c.pretend(addr, c.foreign(auth.Chunk, id))
	keys, err := c.join(auth.Mount, c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}}))
	c.ok(err)
	fs, err := c.dialAs(keys)
	c.ok(err)
	defer fs.Close()
	for name, want := range files {
		if got, err := fs.ReadFile(t.Context(), root, name); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s: %d bytes, %v", name, len(got), err)
		}
	}
	c.ok(fs.WriteFile(t.Context(), root, "/after", content(3, 3_000_000), 0o644))
	c.ok(fs.Sync(t.Context()))
	if n := i.calls.Load(); n > 0 {
		t.Errorf("the false chunk server has got %d requests", n)
	}
}

// TestClocksWrongByTenYears runs a cluster whose machines do not agree about the year.
func TestClocksWrongByTenYears(t *testing.T) {
	t.Parallel()
	const years = 10 * 365 * 24 * time.Hour
	c := Start(t, Options{ChunkServers: 3, Security: metaserver.SecurityRequired})
	const named = "(?s)CLOCK_WRONG: the clock of master master-2 is 3650 days behind.*master-1 is 3650 days ahead of those"
	c.SetClocks(years, "master-1")
	c.SetClocks(-years, "master-2")
	c.awaitStatus(named)
	mount := []uint32{uint32(auth.Mount)}
	for _, ahead := range []time.Duration{0, years, -years} {
		once := c.token(&authpb.NewTokenRequest{Roles: mount, Uses: 1})
		keys, err := c.join(auth.Mount, once)
		c.ok(err)
		cfg := c.clientConfig(10 * time.Second)
		cfg.Keys, cfg.Now = auth.NewRing(keys), func() time.Time { return time.Now().Add(ahead) }
		fs, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		c.ok(errors.Join(fs.WriteFile(t.Context(), root, "/new", content(1, 10_000), 0o644), fs.Close()))
		short := c.token(&authpb.NewTokenRequest{Roles: mount, Seconds: 1})
		time.Sleep(2100 * time.Millisecond)
		if _, err := c.join(auth.Mount, short); err == nil {
			t.Error("a token is valid after its end")
		}
		leader := c.Leader()
		c.Kill(leader)
		c.Eventually("a token of the new leader", func() error {
			_, err := c.join(auth.Mount, c.token(&authpb.NewTokenRequest{Roles: mount}))
			return err
		})
		c.Restart(leader)
		c.awaitStatus(named)
	}
}
