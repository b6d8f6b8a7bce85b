package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/disk"
	metaserver "dfs/meta/server"
	"dfs/proto/authpb"
	"dfs/rpc"
)

// securityKinds are the faults of a cluster with certificates: what an admin does there.
var securityKinds = []kind{{"revoke", 6, "client"}, {"require", 5, "security"}}

// security is what an admin knows of the cluster's certificates. It is empty if the cluster has none.
type security struct {
	mode  metaserver.Security
	token *auth.Token // admits all programs, also late ones
	turn  turn        // held while an admin changes which programs are let in

	mu   sync.Mutex
	keys map[string]*auth.Ring // +checklocks:mu — by host of a client
}

// draw decides whether a new cluster has certificates, and whether it lets in programs without one.
func (s *security) draw(rng *rand.Rand) {
	s.mode = []metaserver.Security{metaserver.SecurityRequired, metaserver.SecurityOffered}[rng.IntN(2)]
	s.turn = make(turn, 1)
}

// unlock gets the admin's certificate from the disk of the first master, and makes a token for the other programs.
func (c *cluster) unlock(first *daemon) error {
	keys, err := disk.Load(first.disk, adminFile, auth.DecodeKeys)
	if err != nil {
		return err
	}
	c.pool.Secure(auth.NewRing(keys))
	return c.makeToken()
}

// adminFile has the admin's certificate on the disk of a master.
const adminFile = "/data/admin.pem"

// makeToken makes the token for all later programs.
func (c *cluster) makeToken() error {
	const years = 10 * 365 * 24 * time.Hour
	return c.call(bootTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := authpb.NewAuthClient(conn).NewToken(ctx, &authpb.NewTokenRequest{
			Roles: []uint32{uint32(auth.Master), uint32(auth.Chunk), uint32(auth.Mount)}, Seconds: int64(years / time.Second),
		})
		if err != nil {
			return err
		}
		t, err := auth.ParseToken(r.Token)
		c.security.token = &t
		return err
	})
}

// keysOf returns the certificate of the client on a host. The first time it asks the masters for one.
func (c *cluster) keysOf(ctx context.Context, host string) (*auth.Ring, error) {
	s := &c.security
	if s.token == nil {
		return nil, nil
	}
	s.mu.Lock()
	ring := s.keys[host]
	s.mu.Unlock()
	if ring != nil {
		return ring, nil
	}
	e := rpc.Enroll{Masters: c.addrs(), Token: s.token, Role: auth.Mount, Name: host, Host: host, Dialer: c.net.dialer(host)}
	keys, err := e.Get(ctx)
	if err != nil {
		return nil, err
	}
	if keys == nil {
		return nil, errors.New("the masters say that the cluster has no certificates")
	}
	ring = auth.NewRing(keys)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys == nil {
		s.keys = map[string]*auth.Ring{}
	}
	s.keys[host] = ring
	return ring, nil
}

// secure sends a request about certificates, as an admin does, until the masters have answered.
func (r *run) secure(what string, fn func(ctx context.Context, a authpb.AuthClient) error) bool {
	return r.cluster.until(what, healTimeout, askEvery, func() error {
		if r.failed() {
			return nil
		}
		return r.cluster.call(askTimeout, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, authpb.NewAuthClient(conn)) })
	})
}

// revoke ends the certificate of a client. After that nothing of the client may be acknowledged. Later another client
// with a certificate of its own takes its place.
func (r *run) revoke(i int, lasts time.Duration) {
	r.mu.Lock()
	p, host := r.programs[i], r.hostOf(i)
	r.mu.Unlock()
	s := &r.cluster.security
	s.mu.Lock()
	ring := s.keys[host]
	s.mu.Unlock()
	if p == nil || ring == nil {
		return
	}
	name := fmt.Sprintf("%016x", ring.All()[0].ID)
	ok := r.secure("end of a certificate", func(ctx context.Context, a authpb.AuthClient) error {
		_, err := a.Revoke(ctx, &authpb.RevokeRequest{Name: name})
		if status.Code(err) == codes.NotFound {
			return nil // an earlier request, whose answer was lost, has taken effect
		}
		return err
	})
	if !ok || r.failed() {
		return
	}
	r.logger.Info("a certificate is revoked", "client", p.w.name, "host", host)
	r.model.lose(p.w)
	p.dead.Store(true)
	p.kill()
	<-p.done
	for end := time.Now().Add(lasts); p.fs != nil && time.Now().Before(end) && !r.failed(); time.Sleep(pollInterval) {
		r.outcast(p, host, ring)
	}
	r.mu.Lock()
	if r.programs[i] == p {
		r.killClients(p)
	}
	r.mu.Unlock()
	r.revive()
}

// outcast makes calls on a client whose certificate is revoked.
func (r *run) outcast(p *program, host string, ring *auth.Ring) {
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	rng := rand.New(rand.NewPCG(r.seed, uint64(time.Now().UnixNano())))
	if k, c := rng.IntN(len(cellBytes)), rng.IntN(cells); p.files[k] != nil {
		th := p.thing("cell", k, c)
		b := content(p.w.id, k, c, p.model.begin(th), p.cellSize(k))
		if n, err := p.files[k].Write(ctx, b, int64(c*len(b))); err == nil && n == len(b) && p.files[k].Fsync(ctx, false) == nil {
			r.failf("%s has synced a file after its certificate was revoked", p.w.name)
		}
	}
	if f, _, err := p.fs.Create(ctx, root, p.dir, "outcast", 0o666, oRDWR|oCreate); err == nil {
		f.Release()
		if p.fs.FsyncDir(ctx, p.dir) == nil {
			r.failf("%s has created a file after its certificate was revoked", p.w.name)
		}
	}
	if rng.IntN(4) == 0 {
		clocks := r.cluster.clocks.of(host)
		fs, err := client.Dial(ctx, client.Config{
			Masters: r.cluster.addrs(), Host: host, Mountpoint: "/again", OpTimeout: askTimeout, Dialer: r.cluster.net.dialer(host),
			Clock: clocks.boot, Now: clocks.wall, Keys: ring, Logger: r.logger.With("node", host),
		})
		if err == nil {
			r.failf("%s comes back with a revoked certificate", p.w.name)
			_ = fs.Close()
		}
	}
}

// require lets in no program without a certificate for a while. Those with one must notice nothing.
func (r *run) require(lasts time.Duration) {
	s := &r.cluster.security
	s.turn.Lock()
	defer s.turn.Unlock()
	set := func(required bool) {
		r.secure("change of whom the cluster lets in", func(ctx context.Context, a authpb.AuthClient) error {
			_, err := a.SetSecurity(ctx, &authpb.SetSecurityRequest{Offered: true, Required: required, Force: true})
			return err
		})
	}
	set(true)
	for end := time.Now().Add(lasts); time.Now().Before(end) && !r.failed(); time.Sleep(askEvery) {
		if err := r.stranger(); err == nil {
			r.failf("a program without a certificate is let in, and the cluster wants one")
		}
	}
	set(false)
	r.cluster.until("stranger that is let in", healTimeout, askEvery, func() error {
		if r.failed() {
			return nil
		}
		return r.stranger()
	})
	if s.mode == metaserver.SecurityRequired {
		set(true)
	}
}

// stranger opens a session without a certificate.
func (r *run) stranger() error {
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	fs, err := client.Dial(ctx, client.Config{
		Masters: r.cluster.addrs(), Host: "stranger", Mountpoint: "/stranger", OpTimeout: askTimeout, Dialer: r.cluster.net.dialer("stranger"),
		Logger: r.logger.With("node", "stranger"),
	})
	if err != nil {
		return err
	}
	_, err = fs.ReadDir(ctx, root, dfs.RootIno, 0, 10, false)
	return errors.Join(err, fs.Close())
}
