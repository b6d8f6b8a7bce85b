package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

func newClientsEvict(g *global) *cobra.Command {
	var yes, dryRun, expired bool
	cmd := &cobra.Command{
		Use:   "evict SESSION | HOST | HOST:MOUNTPOINT | --expired",
		Short: "End the session of a client",
		Long: `The client loses its locks, and what its programs have not synced. It takes some seconds,
until the client's leases have ended. A client that still works opens a new session:
'dfs auth revoke' keeps it out.`,
		Example: "  dfs clients evict web-1:/mnt/dfs\n  dfs clients evict 1f --yes",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if expired == (len(args) == 1) {
				return cli.Usagef("name one client, or give --expired")
			}
			if expired {
				return evictExpired(cmd, g, yes, dryRun)
			}
			st, err := g.fetchStatusWithSessions(cmd.Context())
			if err != nil {
				return err
			}
			sessions := sessionsNamed(st.Sessions, strings.TrimSpace(args[0]))
			if len(sessions) == 0 {
				return fmt.Errorf("no client is named %s: see 'dfs clients list'. If its session has expired, use --expired", args[0])
			}
			for _, s := range sessions {
				fmt.Fprintf(cmd.ErrOrStderr(), "plan: end session %s of %s, with %s\n", s.ID, cli.Printable(s.Host+":"+s.Mountpoint), command.Count(int(s.Open), "open file"))
			}
			if dryRun {
				return nil
			}
			if err := command.Confirm(cmd, yes); err != nil {
				return err
			}
			for _, s := range sessions {
				id, err := strconv.ParseUint(s.ID, 16, 64)
				if err == nil {
					err = g.AdminStream(cmd.Context(), "", func(ctx context.Context, c adminpb.AdminClient) error { // it outlasts a try of admin
						_, err := c.Evict(ctx, &adminpb.EvictRequest{Session: id})
						return err
					})
				}
				if err != nil {
					return needsNewLeader(err)
				}
				fmt.Fprintf(cmd.OutOrStdout(), "session %s has ended\n", s.ID)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&expired, "expired", false, "evict all clients whose sessions have expired, so that they discard their unsynced data when they return")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan and stop")
	return cmd
}

// sessionsNamed returns the session with an id, or else those of a machine or of one of its mounts.
func sessionsNamed(all []sessionView, name string) []sessionView {
	if i := slices.IndexFunc(all, func(s sessionView) bool { return strings.EqualFold(s.ID, name) }); i >= 0 {
		return all[i : i+1]
	}
	host, point, _ := strings.Cut(name, ":")
	return slices.DeleteFunc(all, func(s sessionView) bool {
		return !strings.EqualFold(s.Host, host) || point != "" && s.Mountpoint != filepath.Clean(point)
	})
}

func evictExpired(cmd *cobra.Command, g *global, yes, dryRun bool) error {
	fmt.Fprintln(cmd.ErrOrStderr(), "plan: clients whose sessions have expired discard their unsynced data when they return")
	if dryRun {
		return nil
	}
	if err := command.Confirm(cmd, yes); err != nil {
		return err
	}
	return needsNewLeader(g.Admin(cmd.Context(), "", func(ctx context.Context, c adminpb.AdminClient) error {
		_, err := c.Evict(ctx, &adminpb.EvictRequest{})
		return err
	}))
}
