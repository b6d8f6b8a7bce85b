package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// serversView is the schema of `dfs servers list -o json`.
type serversView struct {
	Schema  string       `json:"schema"` // dfs.servers/v1
	Servers []serverView `json:"servers"`
}

func newServers(g *global) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the chunk servers",
		Example: "  dfs servers list -o wide",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := g.fetchStatus(cmd.Context())
			if err != nil {
				return err
			}
			return g.Emit(cmd, serversView{Schema: "dfs.servers/v1", Servers: status.Servers}, serverTable(status.Servers), nil)
		},
	}
	return cli.Group(&cobra.Command{Use: "servers", Short: "Show and change the chunk servers"}, list, newServersDrain(g), newServersResume(g),
		newServersRemove(g), newServersReplace(g), newServersMaintenance(g), newServersWeight(g), g.classes().ServerClass())
}

func newServersDrain(g *global) *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "drain NAME",
		Short: "Move all data off a chunk server",
		Long: `Moves all data of a chunk server to the other servers. The server gets no new data, and
programs notice nothing. "dfs status" shows how far it is, and when the server is safe to
remove.`,
		Example: `  dfs servers drain chunk-3 --wait && dfs servers remove chunk-3 --yes`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_DRAIN}); err != nil {
				return err
			}
			if !wait {
				fmt.Fprintf(cmd.OutOrStdout(), "%s is being drained: 'dfs status' shows how far it is\n", args[0])
				return nil
			}
			return g.awaitDrained(cmd, args[0])
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until it is safe to remove")
	return cmd
}

// awaitDrained waits until the cluster needs no data of a server.
func (g *global) awaitDrained(cmd *cobra.Command, name string) error {
	for last := ""; ; {
		status, err := g.fetchStatus(cmd.Context())
		if err != nil {
			return err
		}
		i := slices.IndexFunc(status.Servers, func(s serverView) bool { return s.Name == name })
		if i < 0 {
			i = slices.IndexFunc(status.Servers, func(s serverView) bool { return strings.EqualFold(s.Name, name) })
		}
		if i < 0 || status.Servers[i].State != "drain" {
			return fmt.Errorf("%s is no longer being drained", name)
		}
		more := ""
		for _, r := range status.Reasons {
			if _, why, has := strings.Cut(r.Message, "; "); has && strings.HasPrefix(r.Code, "SERVER_DRAIN") && strings.HasPrefix(r.Message, "chunk server "+status.Servers[i].Name+" ") {
				more = "; " + why
			}
		}
		if status.Servers[i].Groups == 0 {
			fmt.Fprintf(cmd.OutOrStdout(), "%s is safe to remove%s\n", name, more)
			return nil
		}
		text := fmt.Sprintf("%s: %d placement groups to go%s", name, status.Servers[i].Groups, more)
		if text != last {
			fmt.Fprintln(cmd.ErrOrStderr(), text)
			last = text
		}
		if err := wait.Pause(cmd.Context(), 2*time.Second); err != nil {
			return err
		}
	}
}

func newServersResume(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "resume NAME",
		Short: "Cancel the drain of a chunk server, or undo its removal",
		Long: `A removed server may have the last copies of some files. After this command it can join
with its folders, and repair brings those files back.`,
		Example: "  dfs servers resume chunk-3",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_RESUME})
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "%s takes data again\n", args[0])
			}
			return err
		},
	}
}

func newServersRemove(g *global) *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a chunk server for good",
		Long: `Removes a chunk server that was drained, or one that is down and will not come back. The
other servers then restore its data. Refused if the server may have the only copy of some
data. Another server can take its name. The removed server can join again with empty
folders, or with its data after 'dfs servers resume'.`,
		Example: `  dfs servers remove chunk-3 --yes`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			fmt.Fprintf(cmd.ErrOrStderr(), "plan: remove %s for good\n", args[0])
			if err := command.Confirm(cmd, yes); err != nil {
				return err
			}
			err := g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_REMOVE, Force: force})
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "removed %s\n", args[0])
				fmt.Fprintf(cmd.ErrOrStderr(), "note: its certificate, if any, stays valid; when 'dfs status' is healthy and 'dfs check --quick' succeeds, run 'dfs auth revoke %s', and erase its disks\n", args[0])
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&force, "force", false, "remove the server even if it has the only copy of some data, which 'dfs check --lost' lists")
	return cmd
}

func newServersReplace(g *global) *cobra.Command {
	var wait, yes bool
	cmd := &cobra.Command{
		Use:   "replace OLD NEW",
		Short: "Move all data of a chunk server to a new one",
		Long: `Gives NEW the share of OLD, and drains OLD. NEW must have joined the cluster, in the same
zone. Remove OLD when the drain is over.`,
		Example: `  dfs servers replace chunk-3 chunk-7 --wait && dfs servers remove chunk-3 --yes`,
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			fmt.Fprintf(cmd.ErrOrStderr(), "plan: %s gets the share of %s, and all data of %s moves to other servers\n", args[1], args[0], args[0])
			if err := command.Confirm(cmd, yes); err != nil {
				return err
			}
			err := g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_REPLACE, Successor: args[1]})
			if err != nil {
				return err
			}
			if !wait {
				fmt.Fprintf(cmd.OutOrStdout(), "%s is being replaced by %s: 'dfs status' shows how far it is\n", args[0], args[1])
				return nil
			}
			return g.awaitDrained(cmd, args[0])
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until OLD is safe to remove")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

func newServersMaintenance(g *global) *cobra.Command {
	var d time.Duration
	var end bool
	cmd := &cobra.Command{
		Use:   "maintenance NAME",
		Short: "Take a chunk server down on purpose for a while",
		Long: `Announces that a chunk server will be down, for example while you upgrade its machine.
No other server takes over its data for that time. Run this first, then stop the server,
and start it again in time. It then fetches what it missed. Refused if data or writes depend
on the server.`,
		Example: `  dfs servers maintenance chunk-3 --for 1h
  dfs servers maintenance chunk-3 --end`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if end {
				d = 0
			} else if d <= 0 {
				return cli.Usagef("--for=%v: want more than 0, for example 1h", d)
			}
			err := g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_MAINTENANCE, ForNanos: int64(d)})
			if err != nil {
				return err
			}
			if end {
				fmt.Fprintf(cmd.OutOrStdout(), "the maintenance of %s is over\n", args[0])
			} else {
				fmt.Fprintf(cmd.OutOrStdout(), "%s may be down until %s: stop it now\n", args[0], time.Now().Add(d).Format(time.RFC3339))
			}
			return nil
		},
	}
	cmd.Flags().DurationVar(&d, "for", time.Hour, "how long the server may be down, at most 168h")
	cmd.Flags().BoolVar(&end, "end", false, "end the maintenance now")
	return cmd
}

func newServersWeight(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "weight NAME WEIGHT",
		Short: "Set how much of the data a chunk server gets",
		Long: `Sets a chunk server's share of the data, relative to the other servers. By default it is
the size of the server's disks in GiB, or less if other programs fill them. A weight that
you set stays; 0 goes back to the default. Data moves at once.`,
		Example: "  dfs servers weight chunk-3 500",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			weight, err := strconv.ParseUint(args[1], 10, 20)
			if err != nil {
				return cli.Usagef("weight %s: want a number from 0 to 1048575", args[1])
			}
			err = g.setServer(cmd.Context(), &adminpb.SetServerRequest{Name: args[0], Change: adminpb.SetServerRequest_WEIGHT, Weight: uint32(weight)})
			switch {
			case err == nil && weight == 0:
				fmt.Fprintf(cmd.OutOrStdout(), "%s has its default weight again\n", args[0])
			case err == nil:
				fmt.Fprintf(cmd.OutOrStdout(), "%s has weight %d\n", args[0], weight)
			}
			return err
		},
	}
}

// setServer changes a server. A refusal for safety has its own exit code.
func (g *global) setServer(ctx context.Context, req *adminpb.SetServerRequest) error {
	_, err := command.Call(ctx, g.Admin, "", adminpb.AdminClient.SetServer, req)
	if status.Code(err) == codes.FailedPrecondition {
		return cli.Refusedf("%s", status.Convert(err).Message())
	}
	return err
}

// clientsView is the schema of `dfs clients list -o json`.
type clientsView struct {
	Schema   string        `json:"schema"` // dfs.clients/v1
	Sessions []sessionView `json:"sessions"`
}

func newClients(g *global) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the sessions of clients",
		Example: "  dfs clients list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := g.fetchStatusWithSessions(cmd.Context())
			if err != nil {
				return err
			}
			t := command.Table{Columns: []string{"SESSION", "HOST", "MOUNTPOINT", "IDLE", "OPEN", "VERSION"}, Narrow: 5}
			for _, s := range status.Sessions {
				idle := time.Duration(s.Idle * float64(time.Second)).Round(100 * time.Millisecond)
				t.Rows = append(t.Rows, []string{s.ID, s.Host, s.Mountpoint, idle.String(), fmt.Sprint(s.Open), s.Version})
			}
			return g.Emit(cmd, clientsView{Schema: "dfs.clients/v1", Sessions: status.Sessions}, t, nil)
		},
	}
	return cli.Group(&cobra.Command{Use: "clients", Short: "Show and end the sessions of mounts and other clients"}, list, newClientsEvict(g))
}
