package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/host/machine"
	"dfs/proto/adminpb"
)

// This file has what dfs top and dfs trace share.

// subject is what a command watches, and for how long.
type subject struct {
	fromRoot bool
	span     time.Duration
}

func (s *subject) register(cmd *cobra.Command) {
	command.RootFlag(cmd, &s.fromRoot)
	cmd.Flags().DurationVar(&s.span, "for", 0, "end after this time (default: at Ctrl-C)")
}

// clientText names a client for people.
func clientText(s *adminpb.Session) string { return s.GetHost() + ":" + s.GetMountpoint() }

// claimText is clientText with the claim and the pods of a node's session, whose mount point tells people nothing.
func claimText(s *adminpb.Session) string {
	switch {
	case s.GetClaim() == "":
		return clientText(s)
	case len(s.Pods) == 0:
		return s.Host + ":" + s.Claim
	}
	return s.Host + ":" + s.Claim + " (" + fewOf(s.Pods) + ")"
}

// request finds the clients or the path that an argument means. Only a path begins with a slash or a dot.
func (s *subject) request(ctx context.Context, g *global, args []string) (req *adminpb.WatchRequest, err error) {
	req = &adminpb.WatchRequest{}
	if s.span < 0 {
		return nil, cli.Usagef("--for=%v: want more than 0, for example 10s", s.span)
	}
	if len(args) == 0 {
		return req, nil
	}
	arg := args[0]
	if !s.fromRoot && !strings.HasPrefix(arg, "/") && !strings.HasPrefix(arg, ".") {
		err := g.Admin(ctx, "", func(ctx context.Context, c adminpb.AdminClient) error {
			st, err := c.Status(ctx, &adminpb.StatusRequest{})
			for _, x := range st.GetSessions() {
				if name := strings.TrimSpace(arg); name == dfs.SessionID(x.Id).String() || strings.EqualFold(name, x.Host) || strings.TrimSuffix(name, "/") == clientText(x) ||
					x.Claim != "" && (name == x.Claim || slices.Contains(x.Pods, name)) {
					req.Sessions = append(req.Sessions, x.Id)
				}
			}
			return err
		})
		if err != nil || len(req.Sessions) > 0 {
			return req, err
		}
		if !machine.Exists(arg) {
			return nil, fmt.Errorf("%s is no client of 'dfs clients list', and no file here", arg)
		}
	}
	req.Target, err = g.Place(ctx, arg, s.fromRoot)
	return req, err
}

// watchActivity calls fn for each report, also over a change of the leader. It ends with ctx, without an error.
func (g *global) watchActivity(ctx context.Context, req *adminpb.WatchRequest, fn func(*adminpb.WatchReply) error) error {
	var failed error
	err := g.AdminStream(ctx, "", func(ctx context.Context, c adminpb.AdminClient) error {
		stream, err := c.Watch(ctx, req)
		for err == nil && failed == nil {
			var reply *adminpb.WatchReply
			if reply, err = stream.Recv(); err == nil {
				failed = fn(reply)
			}
		}
		return err
	})
	switch {
	case ctx.Err() != nil:
		return nil
	case status.Code(err) == codes.Unimplemented:
		return errors.New("the leading master runs an older version of dfs: install this version on all masters first")
	}
	return errors.Join(err, failed)
}

// userNames remembers the names of users, because each look-up reads a file.
type userNames map[uint32]string

func (names userNames) of(uid *uint32) string {
	if uid == nil {
		return "-"
	}
	if len(names) > 1<<16 {
		clear(names)
	}
	if _, known := names[*uid]; !known {
		names[*uid] = command.UserText(*uid)
	}
	return names[*uid]
}
