package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/internal/disk"
	"dfs/proto/authpb"
)

// switchKinds are the faults beside a switch of security. They keep no client away: that one would need a token afterwards.
var switchKinds = []string{"kill", "part", "flap", "weather", "slow"}

// switchSecurity gives a cluster certificates, requires them, and replaces the authority. A leader dies in each step.
func (r *run) switchSecurity(rng *rand.Rand) {
	authority := ""
	enable := func(ctx context.Context, a authpb.AuthClient) error {
		reply, err := a.Enable(ctx, &authpb.EnableRequest{Replaces: authority})
		if err == nil {
			authority = reply.Authority
		}
		return err
	}
	require := func(ctx context.Context, a authpb.AuthClient) error {
		reply, err := a.SetSecurity(ctx, &authpb.SetSecurityRequest{Offered: true, Required: true})
		if err == nil && len(reply.Clear) > 0 {
			err = fmt.Errorf("sessions without a certificate: %v", reply.Clear)
		}
		return err
	}
	for i, step := range []func(context.Context, authpb.AuthClient) error{enable, require, enable, require} {
		time.Sleep(r.length / 8)
		var killer sync.WaitGroup
		first := true
		r.cluster.until(fmt.Sprint("step ", i+1, " of the switch of security"), healTimeout, askEvery, func() error {
			if r.failed() {
				return nil
			}
			if err := r.becomeAdmin(); err != nil {
				return err
			}
			if first {
				first = false
				// A step takes some tens of messages.
				f := fault{kind: "kill", target: "leader", at: time.Duration(rng.Int64N(int64(30*r.lag) + 1)), lasts: time.Second, seed: rng.Uint64()}
				killer.Go(func() { time.Sleep(f.at); r.bring(f) })
			}
			return r.cluster.call(askTimeout, func(ctx context.Context, conn *grpc.ClientConn) error { return step(ctx, authpb.NewAuthClient(conn)) })
		})
		killer.Wait()
	}
	if !r.failed() && r.stranger() == nil {
		r.failf("a program without a certificate is let in after the switch")
	}
}

// becomeAdmin makes the admin use the certificate on the leader's disk, if there is one.
func (r *run) becomeAdmin() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.cluster
	leader := c.leader()
	if leader == nil {
		return errors.New("no master leads")
	}
	ring, err := disk.Load(leader.disk, adminFile, auth.DecodeRing)
	if err == nil && ring != nil {
		c.pool.Secure(ring)
	}
	return err
}
