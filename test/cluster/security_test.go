package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/client"
	metaserver "dfs/meta/server"
	"dfs/proto/authpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// join gets the keys of a program from another machine, which knows no file of a master.
func (c *Cluster) join(role auth.Role, t *auth.Token) (*auth.Keys, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	defer cancel()
	e := rpc.Enroll{Masters: c.Masters(), Token: t, Role: role, Name: "a-" + role.String(), Dialer: c.dialer("client")}
	return e.Get(ctx)
}

// dialAs opens a client with some keys.
func (c *Cluster) dialAs(k *auth.Keys) (*client.FS, error) {
	cfg := c.clientConfig(10 * time.Second)
	cfg.Keys = auth.NewRing(k)
	return client.Dial(c.t.Context(), cfg)
}

// TestSecuredCluster runs a cluster that lets in no program without a certificate.
func TestSecuredCluster(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, Security: metaserver.SecurityRequired})
	files := c.writeSome("before")

	t.Run("roles", c.testRoles)
	t.Run("tokens", c.testTokens)

	one := c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}, Restrict: uint32(dfs.ReadOnly)})
	keys, err := c.join(auth.Mount, one)
	c.ok(err)
	reader, err := c.dialAs(keys)
	c.ok(err)
	defer reader.Close()
	for name, want := range files {
		if got, err := reader.ReadFile(t.Context(), root, name); err != nil || len(got) != len(want) {
			t.Fatalf("%s: %d bytes, %v", name, len(got), err)
		}
		break
	}
	if err := reader.WriteFile(t.Context(), root, "/new", []byte("x"), 0o644); !errors.Is(err, dfs.EROFS) {
		t.Errorf("a mount whose certificate allows no changes writes: %v", err)
	}

	// A leader that did not make the cluster signs certificates too.
	c.Kill(c.Leader())
	keys, err = c.join(auth.Mount, c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}}))
	c.ok(err)
	writer, err := c.dialAs(keys)
	c.ok(err)
	defer writer.Close()
	c.ok(writer.WriteFile(t.Context(), root, "/new", []byte("x"), 0o644))

	c.revoke(keys)
	if err := writer.WriteFile(t.Context(), root, "/later", []byte("x"), 0o644); err == nil {
		t.Error("a revoked mount writes")
	}
	if fs, err := c.dialAs(keys); err == nil {
		t.Error("a revoked mount comes back")
		_ = fs.Close()
	}
}

// revoke ends the certificate of a client that has a session.
func (c *Cluster) revoke(keys *auth.Keys) {
	c.t.Helper()
	var r *authpb.RevokeReply
	c.ok(c.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		r, err = authpb.NewAuthClient(conn).Revoke(ctx, &authpb.RevokeRequest{Name: fmt.Sprintf("%016x", keys.ID)})
		return err
	}))
	if len(r.Revoked) != 1 || r.Sessions != 1 {
		c.t.Errorf("revoked %v", r)
	}
}

// TestRevokedClientDoesNotWait revokes a client while it works. No call may wait for Config.OpTimeout, which is longer
// than the test.
func TestRevokedClientDoesNotWait(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, Security: metaserver.SecurityRequired})
	keys, err := c.join(auth.Mount, c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount)}}))
	c.ok(err)
	cfg := c.clientConfig(time.Hour)
	cfg.Keys = auth.NewRing(keys)
	fs, err := client.Dial(t.Context(), cfg)
	c.ok(err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c.ok(fs.WriteFile(ctx, root, "/old", make([]byte, 1<<20), 0o644))
	f, err := fs.OpenPath(ctx, root, "/new", uint32(os.O_RDWR|os.O_CREATE), 0o644)
	c.ok(err)
	_, err = f.Write(ctx, []byte("synced"), 0)
	c.ok(err)
	c.ok(f.Fsync(ctx, false))
	_, err = f.Write(ctx, []byte("late"), 6)
	c.ok(err)

	c.revoke(keys)
	synced := f.Fsync(ctx, false)
	if synced != nil && !errors.Is(synced, dfs.EIO) && !client.IsRevoked(synced) {
		t.Errorf("fsync with a revoked certificate: %v", synced)
	}
	buf := make([]byte, 10)
	for name, call := range map[string]func() error{
		"write":  func() error { _, err := f.Write(ctx, buf, 0); return err },
		"read":   func() error { _, err := f.Read(ctx, buf, 0); return err },
		"stat":   func() error { _, err := fs.Stat(ctx, "/old"); return err },
		"create": func() error { return fs.WriteFile(ctx, root, "/more", buf, 0o644) },
		"cat":    func() error { _, err := fs.ReadFile(ctx, root, "/old"); return err },
		"flock": func() error {
			return f.SetLock(ctx, dfs.Lock{Kind: dfs.LockFile, Type: dfs.LockAlone, Owner: 1, End: dfs.LockEnd}, true)
		},
		"statfs": func() error { _, err := fs.StatFS(ctx); return err },
	} {
		if err := call(); !client.IsRevoked(err) {
			t.Errorf("%s with a revoked certificate: %v", name, err)
		}
	}
	if err := fs.WriteBack(ctx); err != nil {
		t.Errorf("there is something left to write back: %v", err)
	}
	f.Release()
	closed := make(chan error, 1)
	go func() { closed <- fs.Close() }() // ends with the test, at the latest
	select {
	case <-closed:
	case <-ctx.Done():
		t.Error("the client does not end")
	}
	got, err := c.Client().ReadFile(ctx, root, "/new")
	if want := "syncedlate"; err != nil || string(got) != want && (synced == nil || string(got) != want[:6]) {
		t.Errorf("the file has %q, %v; fsync said: %v", got, err, synced)
	}
}

// testTokens uses tokens in all wrong ways.
func (c *Cluster) testTokens(t *testing.T) {
	mount := []uint32{uint32(auth.Mount)}
	once := c.token(&authpb.NewTokenRequest{Roles: mount, Uses: 1})
	if _, err := c.join(auth.Mount, once); err != nil {
		t.Fatal(err)
	}
	if err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := authpb.NewAuthClient(conn).NewToken(ctx, &authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount), uint32(auth.Master)}, Restrict: uint32(dfs.ReadOnly)})
		return err
	}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a read-only token for masters: %v", err)
	}
	short := c.token(&authpb.NewTokenRequest{Roles: mount, Seconds: 1})
	time.Sleep(2100 * time.Millisecond)
	wrong := *c.token(&authpb.NewTokenRequest{Roles: mount})
	wrong.Secret[0] ^= 1
	foreign := *once
	foreign.Authority[0] ^= 1
	for _, x := range []struct {
		name  string
		role  auth.Role
		token *auth.Token
		says  string
	}{
		{"used already", auth.Mount, once, "used already"},
		{"too late", auth.Mount, short, "not valid any more"},
		{"a wrong secret", auth.Mount, &wrong, "is wrong"},
		{"another role", auth.Admin, c.token(&authpb.NewTokenRequest{Roles: mount}), "does not admit the role admin"},
		{"of another cluster", auth.Mount, &foreign, "not the cluster that the token is for"},
		{"none", auth.Mount, nil, "dfs auth token"},
	} {
		if _, err := c.join(x.role, x.token); err == nil || !strings.Contains(err.Error(), x.says) {
			t.Errorf("token, %s: %v, want %q", x.name, err, x.says)
		}
	}
}

// testRoles calls each method with each certificate. It sends an empty request: a permitted method may fail, but not
// for lack of permission.
func (c *Cluster) testRoles(t *testing.T) {
	rings := map[auth.Role]*auth.Ring{auth.Admin: c.admin()}
	all := c.token(&authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Mount), uint32(auth.Viewer), uint32(auth.Chunk)}})
	for _, role := range []auth.Role{auth.Mount, auth.Viewer, auth.Chunk} {
		k, err := c.join(role, all)
		c.ok(err)
		rings[role] = auth.NewRing(k)
	}
	leader, server := c.Master(c.Leader()).Addr(), c.ChunkServer("chunk-1").Addr()
	for _, role := range []auth.Role{auth.Stranger, auth.Mount, auth.Chunk, auth.Viewer, auth.Admin} {
		trust := auth.Unverified
		if role != auth.Stranger {
			trust = rings[role].Client
		}
		for _, addr := range []string{leader, server} {
			conn := dialTLS(t, addr, c.Pool.Cluster(), trust())
			for method := range auth.Methods() {
				if strings.Contains(method, "Chunk/") != (addr == server) {
					continue
				}
				if role.MayCall(method) {
					continue // the rest of the tests shows that it works
				}
				err := invoke(t, conn, method)
				if code := status.Code(err); code != codes.PermissionDenied && code != codes.Unauthenticated {
					t.Errorf("a %s calls %s: %v", role, auth.ShortMethod(method), err)
				}
			}
		}
	}
}

// dialTLS connects with a configuration of the test's own, as a modified client would.
func dialTLS(t *testing.T, addr string, cluster dfs.ClusterID, cfg *tls.Config) *grpc.ClientConn {
	t.Helper()
	conn, err := rpc.Dial(addr, func() dfs.ClusterID { return cluster }, func(ctx context.Context, addr string) (net.Conn, error) {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		s := tls.Client(conn, cfg)
		return s, s.HandshakeContext(ctx)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// invoke calls a method of any kind as a stream of one empty message, which looks the same on the wire.
func invoke(t *testing.T, conn *grpc.ClientConn, method string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	_ = s.SendMsg(&metapb.HelloRequest{})
	_ = s.CloseSend()
	return s.RecvMsg(&metapb.HelloReply{})
}

// TestOpenClusterIsClosed lets strangers in, and then not any more, also not on connections that they have.
func TestOpenClusterIsClosed(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, Security: metaserver.SecurityOffered})
	admin := auth.NewRing(c.admin().All()...)
	stranger := rpc.NewPool(0, nil)
	defer stranger.Close()
	masters := rpc.NewMasters(stranger, c.Masters(), c.logger)
	defer masters.Close()
	watch := make(chan error, 1)
	c.ok(masters.Call(t.Context(), func(ctx context.Context, conn *grpc.ClientConn) error {
		s, err := metapb.NewClusterClient(conn).WatchMap(t.Context(), &metapb.WatchMapRequest{})
		if err != nil {
			return err
		}
		if _, err := s.Recv(); err != nil {
			return err
		}
		go func() { // ends with the test, at the latest
			for {
				if _, err := s.Recv(); err != nil {
					watch <- err
					return
				}
			}
		}()
		return nil
	}))
	if err := masters.Call(t.Context(), func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := authpb.NewAuthClient(conn).NewToken(ctx, &authpb.NewTokenRequest{Roles: []uint32{uint32(auth.Admin)}})
		return err
	}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a stranger makes a token: %v", err)
	}
	set := func(required bool) {
		pool := rpc.NewPool(0, nil)
		defer pool.Close()
		pool.Secure(admin)
		m := rpc.NewMasters(pool, c.Masters(), c.logger)
		defer m.Close()
		c.ok(m.Call(t.Context(), func(ctx context.Context, conn *grpc.ClientConn) error {
			r, err := authpb.NewAuthClient(conn).SetSecurity(ctx, &authpb.SetSecurityRequest{Offered: true, Required: required})
			if err == nil && len(r.Clear) > 0 {
				err = fmt.Errorf("sessions without a certificate: %v", r.Clear)
			}
			return err
		}))
	}
	set(true)
	select {
	case <-watch:
	case <-time.After(10 * time.Second):
		t.Error("a stranger goes on with an old connection")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	hello := func(ctx context.Context) error {
		return masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := metapb.NewClusterClient(conn).Hello(ctx, &metapb.HelloRequest{})
			return err
		})
	}
	if err := hello(ctx); err == nil {
		t.Error("a stranger is let in")
	}
	set(false)
	c.Eventually("a stranger to be let in", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		return hello(ctx)
	})
}
