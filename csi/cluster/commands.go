// Package cluster runs masters and chunk servers in the pods of the chart.
//
// A Job chooses the nodes of the masters, by what the disks hold (found.go). A daemon is the child of a process that
// prepares its start, tells when its pod is ready, and passes SIGTERM on when it is the daemon's turn (daemon.go).
package cluster

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"dfs/csi/kube"
	"dfs/internal/cli"
	"dfs/internal/wait"
)

// The daemons use the network of their node, with their usual ports. The last port of each tells that its pod is ready.
var (
	masterPorts = ports{calls: "7400", gossip: "7401", admin: "7480", ready: "7481"}
	chunkPorts  = ports{calls: "7500", gossip: "7501", admin: "7580", ready: "7581"}
)

type ports struct{ calls, gossip, admin, ready string }

// Commands returns the commands of dfs-csi that the chart runs for a cluster of its own.
func Commands() []*cobra.Command {
	return []*cobra.Command{surveyCommand(), foundCommand(), masterCommand(), chunkCommand()}
}

// release is an installed chart. The names of its objects begin with its name.
type release struct {
	api             *kube.Client
	namespace, name string
	masters         string // the name that stands for all masters
	logger          *slog.Logger
}

// command returns a command that runs in a pod of the release.
func (r *release) command(use, short string, run func(ctx context.Context, args []string) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	cmd.Flags().StringVar(&r.namespace, "namespace", "", "namespace of the chart")
	cmd.Flags().StringVar(&r.name, "release", "", "what the names of the chart's objects begin with")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := cli.BindEnv(cmd.Flags()); err != nil {
			return err
		}
		if r.namespace == "" || r.name == "" {
			return cli.Usagef("--namespace and --release must be set")
		}
		r.masters = r.name + "-masters." + r.namespace + ".svc"
		if r.logger, err = cli.Logger(cmd.ErrOrStderr(), "info"); err != nil {
			return err
		}
		if r.api, err = kube.InCluster(); err != nil {
			return err
		}
		return run(cmd.Context(), args)
	}
	return cmd
}

const (
	askEvery = time.Second
	sayEvery = 30 * time.Second
)

// until repeats a step until it succeeds, and logs why it does not. It fails only when ctx ends.
func (r *release) until(ctx context.Context, what string, step func(context.Context) error) error {
	var said time.Time
	var last string
	for {
		err := step(ctx)
		if err == nil {
			return nil
		}
		if why := cli.Plain(err.Error()); ctx.Err() == nil && (why != last || time.Since(said) >= sayEvery) {
			said, last = time.Now(), why
			r.logger.Info("waiting for "+what, "why", why)
		}
		if !wait.For(ctx, askEvery) {
			return context.Cause(ctx)
		}
	}
}

func surveyCommand() *cobra.Command {
	var master, out string
	var disks []string
	cmd := &cobra.Command{
		Use: "survey", Short: "Tell to which cluster the disks of this node belong", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			text, err := json.Marshal(surveyOf(master, disks))
			if err != nil {
				return err
			}
			return os.WriteFile(out, text, 0o644)
		},
	}
	cmd.Flags().StringVar(&master, "master-dir", "", "folder of a master")
	cmd.Flags().StringArrayVar(&disks, "dir", nil, "folder of a chunk server; give one for each disk")
	cmd.Flags().StringVar(&out, "out", "/dev/termination-log", "file that the kubelet puts into the status of the pod")
	return cmd
}

func foundCommand() *cobra.Command {
	var f founding
	cmd := f.command("found", "Choose the nodes of the masters, and let one of them make the cluster if there is none", func(ctx context.Context, _ []string) error {
		if f.label == "" || f.wanted < 1 {
			return cli.Usagef("--label and --count must be set")
		}
		return f.run(ctx)
	})
	cmd.Args = cobra.NoArgs
	cmd.Flags().StringVar(&f.label, "label", "", "label of the nodes that run a master")
	cmd.Flags().IntVar(&f.wanted, "count", 0, "number of masters")
	cmd.Flags().BoolVar(&f.hasPolicy, "has-policy", false, "the root has a policy of its own, so fewer than three chunk servers will do")
	return cmd
}

func masterCommand() *cobra.Command {
	m := master{daemon: daemon{program: "dfs-master", ports: masterPorts}}
	cmd := m.command("master [-- FLAGS OF DFS-MASTER]", "Run a master in a pod", m.run)
	m.daemon.flags(cmd)
	cmd.Flags().StringVar(&m.dir, "dir", "", "folder of the master")
	cmd.Flags().StringVar(&m.policy, "policy", "", "storage policy of the root; empty: it stays as it is")
	cmd.Flags().StringVar(&m.path, "path", "/k8s", "folder of the volumes")
	cmd.Flags().BoolVar(&m.s3, "s3", false, "make a token for S3 gateways")
	return cmd
}

func chunkCommand() *cobra.Command {
	c := chunkServer{daemon: daemon{program: "dfs-chunk", ports: chunkPorts}}
	cmd := c.command("chunk [-- FLAGS OF DFS-CHUNK]", "Run a chunk server in a pod", c.run)
	c.daemon.flags(cmd)
	cmd.Flags().StringArrayVar(&c.dirs, "dir", nil, "data folder; give one for each disk")
	return cmd
}

func (d *daemon) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&d.node, "node", "", "name of the node")
	cmd.Flags().StringVar(&d.address, "address", "", "IP address of the node")
	cmd.Flags().StringVar(&d.zoneFile, "zone-file", "/tmp/zone", "file that keeps the node's zone for a restart while Kubernetes does not answer")
	cmd.Flags().DurationVar(&d.patience, "patience", 5*time.Minute, "how long SIGTERM waits for the daemon's turn")
}
