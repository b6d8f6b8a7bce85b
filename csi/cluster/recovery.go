package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

// This file lets an admin recover and restore the masters by kubectl alone. The image has no shell.

// stopped returns an error while an admin keeps the master stopped. Without Kubernetes, the last answer counts.
func (m *master) stopped(ctx context.Context) error {
	if node, err := m.ownNode(ctx); err == nil {
		m.held = node.Annotations[m.key(stopNote)] == "true"
	}
	if m.held {
		return fmt.Errorf("the master is stopped until 'kubectl annotate node %s %s-'", m.node, m.key(stopNote))
	}
	return nil
}

// wasRemoved reports whether the leader of the folder's cluster has no such master, while the node shall have one.
func (m *master) wasRemoved(ctx context.Context, folder masterFolder) bool {
	if node, err := m.ownNode(ctx); err != nil || node.Labels[m.key(masterLabel)] != "true" {
		return false
	}
	var status *adminpb.StatusReply
	err := m.askAsAdmin(ctx, func(ctx context.Context, l leader) (err error) {
		status, err = l.Status(ctx, &adminpb.StatusRequest{WithoutSessions: true})
		return err
	})
	return err == nil && dfs.ClusterID(status.Cluster) == folder.Cluster && len(status.Masters) > 0 &&
		!slices.ContainsFunc(status.Masters, func(x *adminpb.Master) bool { return dfs.NodeID(x.Id) == folder.Node })
}

// asidePrefix is masterdir.AsidePrefix. That package would bring the masters' store into the node plugin.
const asidePrefix = "set-aside-"

// setAside empties the folder of a master into a new folder in it, and returns that. The identity goes last, so that no new
// master begins on the rest of an interrupted call.
func setAside(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	kept, err := os.MkdirTemp(dir, asidePrefix+time.Now().UTC().Format("2006-01-02-"))
	for _, identity := range []bool{false, true} {
		for _, e := range entries {
			if name := e.Name(); err == nil && !strings.HasPrefix(name, asidePrefix) && strings.HasPrefix(name, "identity") == identity {
				err = os.Rename(filepath.Join(dir, name), filepath.Join(kept, name))
			}
		}
	}
	return kept, err
}

func setAsideCommand() *cobra.Command {
	return &cobra.Command{
		Use: "set-aside DIR", Short: "Empty the folder of a stopped master for a restore, and keep its files in a subfolder", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			port, err := net.Listen("tcp", ":"+masterPorts.calls)
			if err != nil {
				return cli.Refusedf("the master still runs: annotate its node with DRIVER/%s=true, and try again in a few seconds", stopNote)
			}
			defer port.Close()
			kept, err := setAside(args[0])
			if err == nil {
				fmt.Fprintln(cmd.OutOrStdout(), "the files are in", kept)
			}
			return err
		},
	}
}

func copyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "copy FILE - | - FILE", Short: "Copy a file of a pod to the standard output, or the standard input to a new file", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if (args[0] == "-") == (args[1] == "-") {
				return cli.Usagef("want a file and -, in either order")
			}
			if args[1] == "-" {
				f, err := os.Open(args[0])
				if err != nil {
					return err
				}
				_, err = io.Copy(cli.Raw(cmd.OutOrStdout()), f)
				return errors.Join(err, f.Close())
			}
			f, err := os.OpenFile(args[1], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if err != nil {
				return err
			}
			_, err = io.Copy(f, cmd.InOrStdin())
			return errors.Join(err, f.Close())
		},
	}
}
