// Command dfs-csi is the driver for Kubernetes: its controller, its node plugin and its keeper.
package main

import (
	"context"
	"log/slog"
	"os"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"dfs/auth"
	"dfs/csi/cluster"
	"dfs/csi/node"
	"dfs/csi/plugin"
	"dfs/fuse"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/mount/supervisor"
)

func main() {
	if fuse.RunReplayer() {
		return
	}
	cli.HideTokens()
	os.Exit(cli.Run(context.Background(), newCommand(), os.Args[1:]))
}

const (
	masterPort      = 7400
	stateDirDefault = "/var/lib/dfs-csi"
	probeTimeout    = 3 * time.Second
)

const long = `Gives the pods of Kubernetes volumes of dfs. The chart runs these commands.

Each flag is also a variable of the environment: --state-dir is DFS_STATE_DIR.`

func newCommand() *cobra.Command {
	root := &cobra.Command{Use: "dfs-csi", Short: "Run the driver for Kubernetes", Long: long, Version: cli.Version()}
	return cli.Documented(cli.Group(root, append(cluster.Commands(), controllerCommand(), nodeCommand(), keeperCommand(), respawnCommand(), probeCommand())...))
}

// daemon returns a command that runs until a signal ends it.
func daemon(use, short string, run func(context.Context, *slog.Logger) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs}
	level := cmd.Flags().String("log-level", "info", "debug, info, warn or error; debug logs each call")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cli.BindEnv(cmd.Flags()); err != nil {
			return err
		}
		logger, err := cli.Logger(cmd.ErrOrStderr(), *level)
		if err != nil {
			return err
		}
		return run(cmd.Context(), logger)
	}
	return cmd
}

// driverFlags are those of the controller and of the node plugin.
type driverFlags struct{ driver, masters string }

func (d *driverFlags) register(cmd *cobra.Command, masters string) {
	cmd.Flags().StringVar(&d.driver, "driver", plugin.Driver, "name of the driver in Kubernetes")
	cmd.Flags().StringVar(&d.masters, "masters", "", masters)
}

var driverName = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$`)

func (d *driverFlags) read() (i plugin.Identity, token *auth.Token, masters []string, err error) {
	token, list, err := auth.CutToken(d.masters)
	if err == nil {
		masters, err = input.Addresses(list, masterPort)
	}
	switch {
	case err != nil:
		err = cli.Usagef("--masters: %w", err)
	case len(masters) == 0:
		err = cli.Usagef("--masters (or %s) must be set", cli.EnvName("masters"))
	case !driverName.MatchString(d.driver):
		err = cli.Usagef("--driver=%.80q: want a name like %s", d.driver, plugin.Driver)
	}
	return plugin.Identity{Driver: d.driver, Version: cli.Version()}, token, masters, err
}

func keeperCommand() *cobra.Command {
	var dir string
	cmd := daemon("keeper", "Keep the mounts of a node while no plugin runs", func(ctx context.Context, logger *slog.Logger) error {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		return supervisor.Keep(ctx, node.KeeperSocket(dir), logger)
	})
	cmd.Flags().StringVar(&dir, "state-dir", stateDirDefault, "folder of the node that the plugin has too")
	return cmd
}

// probeCommand is for an image without a shell, in pods that can have no port.
func probeCommand() *cobra.Command {
	var file, socket string
	cmd := &cobra.Command{
		Use: "probe --file FILE | --socket SOCKET", Short: "Succeed if a pod of the driver is ready", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if (file == "") == (socket == "") {
				return cli.Usagef("give either --file or --socket")
			}
			if file != "" {
				_, err := os.Stat(file)
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), probeTimeout)
			defer cancel()
			return supervisor.Probe(ctx, socket)
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "the node plugin's --ready-file")
	cmd.Flags().StringVar(&socket, "socket", "", "the keeper's socket")
	return cmd
}

// strangers is the guard of an admin address without certificates: other machines get only /healthz.
type strangers struct{}

func (strangers) Open() bool                 { return false }
func (strangers) Revoked(auth.Identity) bool { return true }
