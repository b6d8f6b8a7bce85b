package main

import (
	"context"
	"time"

	"dfs/auth"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
)

// link is how the steps reach the cluster.
type link struct {
	masters  string // as the admin has given them; empty: those of this machine
	timeout  time.Duration
	find     func(context.Context) ([]string, *auth.Token, error) // the masters, and the token before them
	call     func(ctx context.Context, masters string, keys *auth.Ring, fn func(context.Context, adminpb.AdminClient) error) error
	security func(context.Context, func(context.Context, authpb.AuthClient) error) error

	keys *auth.Ring // of a daemon that the step speaks for; nil: it is an admin
}

func (g *link) admin(ctx context.Context, fn func(context.Context, adminpb.AdminClient) error) error {
	return g.call(ctx, g.masters, g.keys, fn)
}

func (g *link) fetchStatus(ctx context.Context) (r *adminpb.StatusReply, err error) {
	err = g.admin(ctx, func(ctx context.Context, c adminpb.AdminClient) (err error) {
		r, err = c.Status(ctx, &adminpb.StatusRequest{})
		return err
	})
	return r, err
}

func (g *link) fetchDisks(ctx context.Context) (r *adminpb.DisksReply, err error) {
	err = g.admin(ctx, func(ctx context.Context, c adminpb.AdminClient) (err error) {
		r, err = c.Disks(ctx, &adminpb.DisksRequest{})
		return err
	})
	return r, err
}
