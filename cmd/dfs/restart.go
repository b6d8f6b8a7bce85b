package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/auth"
	"dfs/internal/cli"
	"dfs/internal/machine"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// restartWait is how long a restart waits for its turn, and for the cluster afterwards.
const restartWait = 10 * time.Minute

func newSetupRestart(g *global) *cobra.Command {
	var patience time.Duration
	cmd := &cobra.Command{
		Use:   "restart",
		Short: "Restart the daemons of this machine, when the cluster can do without them",
		Long: `Restarts each daemon that runs here, when no other daemon of the cluster is down or
restarts. Then it waits until the cluster has recovered. So all machines can run it at
the same time. A daemon that has failed starts at once, and one that an admin has stopped
stays down. An upgrade of the package runs this command.`,
		Example: "  dfs setup restart --wait 1h",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := needServices(); err != nil {
				return err
			}
			return g.link().restartAll(cmd.Context(), []machine.Service{machine.Chunk, machine.Master, machine.S3}, cmd.OutOrStdout(), patience)
		},
	}
	cmd.Flags().DurationVar(&patience, "wait", restartWait, "how long to wait before each restart, and after it")
	return cmd
}

// restartAll starts the daemons that have failed, and then restarts the others. These would wait for the first ones in vain.
func (g *link) restartAll(ctx context.Context, services []machine.Service, out io.Writer, patience time.Duration) error {
	var running []machine.Service
	for _, service := range services {
		switch {
		case service.Runs(ctx):
			running = append(running, service)
		case !exists(service.Settings):
		case service.Failed(ctx):
			if err := checkSettings(ctx, service); err != nil {
				return err
			}
			if err := service.Revive(ctx); err != nil {
				return err
			}
			fmt.Fprintf(out, "%s had failed, and runs again\n", service.Unit)
		default:
			fmt.Fprintf(out, "%s is stopped, and stays so: 'systemctl start %[1]s' starts it\n", service.Unit)
		}
	}
	for _, service := range running {
		if err := g.restart(ctx, service, out, patience); err != nil {
			return err
		}
	}
	return nil
}

func newSetupCheck() *cobra.Command {
	return &cobra.Command{
		Use:     "check",
		Short:   "Check the settings of the daemons of this machine",
		Long:    "Names each line in /etc/dfs that a daemon would ignore or refuse. Each restart by\n'dfs setup' does this first.",
		Example: "  dfs setup check",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return checkAll(cmd.Context(), cmd.OutOrStdout())
		},
	}
}

// checkAll names the mistakes in the settings of this machine.
func checkAll(ctx context.Context, out io.Writer) error {
	var errs []error
	for _, service := range []machine.Service{machine.Master, machine.Chunk, machine.S3} {
		if !exists(service.Settings) {
			continue
		}
		err := service.Check(ctx)
		if errs = append(errs, err); err == nil {
			fmt.Fprintf(out, "%s has no mistake\n", service.Settings)
		}
	}
	if len(errs) == 0 {
		fmt.Fprintln(out, "no daemon is set up on this machine")
	}
	_, err := setupMasters()
	return errors.Join(append(errs, err)...)
}

// checkSettings refuses to start a daemon with settings that it would ignore or refuse.
func checkSettings(ctx context.Context, service machine.Service) error {
	if err := service.Check(ctx); err != nil {
		return cli.Refusedf("%s stays as it is, because its settings have a mistake:\n%w", service.Unit, err)
	}
	return nil
}

// restart restarts a daemon in its turn.
func (g *link) restart(ctx context.Context, service machine.Service, out io.Writer, patience time.Duration) error {
	settings, err := machine.ReadVariables(service.Settings)
	if err != nil {
		return err
	}
	if err := checkSettings(ctx, service); err != nil {
		return err
	}
	if service.Unit == machine.S3.Unit { // the cluster does not depend on it
		if err = service.Revive(ctx); err == nil {
			fmt.Fprintf(out, "%s has restarted\n", service.Unit)
		}
		return err
	}
	if service.Unit == machine.Chunk.Unit {
		if err := service.OrderDisks(ctx, settings.Folders()); err != nil {
			return err
		}
	}
	daemon, err := g.asDaemon(service, settings)
	if err != nil {
		return err
	}
	host, _ := os.Hostname() // for people
	req := &adminpb.RestartTurnRequest{Name: service.Unit + " on " + host}
	if err := daemon.awaitTurn(ctx, req, out, patience); err != nil {
		return fmt.Errorf("%s was not restarted: %w; 'systemctl restart %[1]s' does not wait", service.Unit, err)
	}
	if err := service.Revive(ctx); err != nil {
		return err
	}
	req.Done = true
	if err := daemon.awaitTurn(ctx, req, out, patience); err != nil {
		return fmt.Errorf("%s was restarted, and the cluster has not recovered: %w", service.Unit, err)
	}
	fmt.Fprintf(out, "%s has restarted\n", service.Unit)
	return nil
}

// asDaemon returns the command with the masters of a daemon, and with the keys of a chunk server. On most machines root is
// no admin.
func (g *link) asDaemon(service machine.Service, settings machine.Variables) (_ *link, err error) {
	daemon := *g
	if daemon.masters == "" {
		daemon.masters = settings["DFS_MASTERS"]
	}
	if service.Unit == machine.Chunk.Unit {
		daemon.keys, err = chunkKeys(settings, settings.Folders())
	}
	return &daemon, err
}

// chunkKeys reads the certificate of a chunk server from the folders that work; nil: it has none.
func chunkKeys(settings machine.Variables, dirs []string) (keys *auth.Ring, err error) {
	if dir := settings["DFS_KEY_DIR"]; dir != "" {
		dirs = append([]string{dir}, dirs...)
	}
	for _, dir := range dirs {
		if b, err := os.ReadFile(filepath.Join(dir, "certificate.pem")); err == nil {
			if keys, err = auth.DecodeRing(b); err != nil {
				return nil, fmt.Errorf("certificate in %s: %w", dir, err)
			}
		}
	}
	return keys, nil
}

// awaitTurn asks the leader until it has no reason to wait.
func (g *link) awaitTurn(ctx context.Context, req *adminpb.RestartTurnRequest, out io.Writer, patience time.Duration) error {
	const every, sayEvery = time.Second, 10 * time.Second
	began := time.Now()
	for said := began; wait.For(ctx, every); {
		var why string
		err := g.admin(ctx, func(ctx context.Context, c adminpb.AdminClient) error {
			r, err := c.RestartTurn(ctx, req)
			why = r.GetWait()
			return err
		})
		switch {
		case cli.Code(err) == cli.ExitTimeout:
			why, _, _ = strings.Cut(err.Error(), ":")
		case err != nil || why == "":
			return err
		}
		if time.Since(began) >= patience {
			return &cli.ExitCode{Code: cli.ExitTimeout, Err: fmt.Errorf("after %v: %s", patience, why)}
		}
		if time.Since(said) >= sayEvery {
			said = time.Now()
			fmt.Fprintf(out, "%s waits: %s\n", req.Name, cli.Printable(why))
		}
	}
	return context.Cause(ctx)
}
