// Package cluster runs masters and chunk servers in the pods of the chart.
//
// The operator chooses the nodes of masters and chunk servers, and lets Kubernetes drain only a node that the cluster can spare
// (operator.go). A daemon is the child of a process that prepares its start, tells when its pod is ready, and passes SIGTERM
// on when it is the daemon's turn (daemon.go). See docs/internals/operator.md.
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
	return []*cobra.Command{surveyCommand(), operatorCommand(), foundCommand(), guardCommand(), masterCommand(), chunkCommand(), copyCommand(), setAsideCommand()}
}

// release is an installed chart. The names of its objects begin with its name.
type release struct {
	api             *kube.Client
	namespace, name string
	masters         string // the name that stands for all masters
	driver          string // what the labels of nodes begin with; empty under the chart 0.3.0, which has no operator
	logger          *slog.Logger
}

// command returns a command that runs in a pod of the release.
func (r *release) command(use, short string, run func(ctx context.Context, args []string) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	cmd.Flags().StringVar(&r.namespace, "namespace", "", "namespace of the chart")
	cmd.Flags().StringVar(&r.name, "release", "", "what the names of the chart's objects begin with")
	cmd.Flags().StringVar(&r.driver, "driver", "", "name of the driver, which the labels of nodes begin with")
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

const stateDirHelp = "folder on the node's system disk that remembers where the data disks are mounted"

func surveyCommand() *cobra.Command {
	var master, out, fstab, stateDir string
	var disks []string
	cmd := &cobra.Command{
		Use: "survey", Short: "Tell to which cluster the disks of this node belong", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if stateDir != "" {
				if err := notePlanned(fstab, stateDir); err != nil { // a full system disk must not stop the chunk server
					cmd.PrintErrln("warning: the mount points of the disks cannot be noted:", err)
				}
			}
			text, err := json.Marshal(surveyOf(master, disks))
			if err != nil {
				return err
			}
			return os.WriteFile(out, text, 0o644)
		},
	}
	cmd.Flags().StringVar(&master, "master-dir", "", "folder of a master")
	cmd.Flags().StringArrayVar(&disks, "dir", nil, "folder of a chunk server; give one for each disk")
	cmd.Flags().StringVar(&fstab, "fstab", "", "the node's /etc/fstab, which says where disks should be mounted")
	cmd.Flags().StringVar(&stateDir, "state-dir", "", stateDirHelp)
	cmd.Flags().StringVar(&out, "out", "/dev/termination-log", "file that the kubelet puts into the status of the pod")
	return cmd
}

func operatorCommand() *cobra.Command {
	var o operator
	cmd := o.command("operator", "Choose the nodes of masters and chunk servers, replace lost ones, and guard drains", func(ctx context.Context, _ []string) error {
		if o.pod == "" || o.image == "" {
			return cli.Usagef("--pod and --image must be set")
		}
		return o.run(ctx)
	})
	cmd.Args = cobra.NoArgs
	cmd.Flags().StringVar(&o.pod, "pod", "", "name of this pod")
	cmd.Flags().StringVar(&o.image, "image", "", "image of this pod, for the pods that guard the storage nodes")
	cmd.Flags().BoolVar(&o.hasSelector, "has-selector", false, "the admin has chosen the storage nodes by a selector, so each node that it matches stores data")
	cmd.Flags().BoolVar(&o.hasPolicy, "has-policy", false, hasPolicyHelp)
	return cmd
}

const hasPolicyHelp = "the root has a policy of its own, so fewer than three chunk servers will do"

func foundCommand() *cobra.Command {
	var o operator
	var label string
	var count int
	cmd := o.command("found", "Choose the nodes of the masters once, as the Job of the chart 0.3.0", func(ctx context.Context, _ []string) error {
		if label == "" || count < 1 {
			return cli.Usagef("--label and --count must be set")
		}
		return o.until(ctx, "the disks of the nodes", func(ctx context.Context) error { return o.foundOnce(ctx, label, count) })
	})
	cmd.Args = cobra.NoArgs
	cmd.Flags().StringVar(&label, "label", "", "label of the nodes that run a master")
	cmd.Flags().IntVar(&count, "count", 0, "number of masters")
	cmd.Flags().BoolVar(&o.hasPolicy, "has-policy", false, hasPolicyHelp)
	return cmd
}

func guardCommand() *cobra.Command {
	return &cobra.Command{
		Use: "guard", Short: "Do nothing, as the pod that a drain of a storage node has to evict", Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) { <-cmd.Context().Done() },
	}
}

func masterCommand() *cobra.Command {
	m := master{daemon: daemon{program: "dfs-master", ports: masterPorts, kind: masterKind}}
	cmd := m.command("master [-- FLAGS OF DFS-MASTER]", "Run a master in a pod", m.run)
	m.daemon.flags(cmd)
	cmd.Flags().StringVar(&m.dir, "dir", "", "folder of the master")
	cmd.Flags().StringVar(&m.dirOnNode, "dir-on-node", "", "path of --dir outside the pod, to find its disk in the node's fstab")
	cmd.Flags().StringVar(&m.policy, "policy", "", "storage policy of the root; empty: it stays as it is")
	cmd.Flags().StringVar(&m.path, "path", "/k8s", "folder of the volumes")
	cmd.Flags().BoolVar(&m.s3, "s3", false, "make a token for S3 gateways")
	return cmd
}

func chunkCommand() *cobra.Command {
	c := chunkServer{daemon: daemon{program: "dfs-chunk", ports: chunkPorts, kind: chunkKind}}
	cmd := c.command("chunk [-- FLAGS OF DFS-CHUNK]", "Run a chunk server in a pod", c.run)
	c.daemon.flags(cmd)
	cmd.Flags().StringArrayVar(&c.dirs, "dir", nil, "data folder; give one for each disk")
	return cmd
}

func (d *daemon) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&d.node, "node", "", "name of the node")
	cmd.Flags().StringVar(&d.address, "address", "", "IP address of the node")
	cmd.Flags().StringVar(&d.zoneFile, "zone-file", "/tmp/zone", "file that keeps the node's zone for a restart while Kubernetes does not answer")
	cmd.Flags().DurationVar(&d.patience, "patience", 5*time.Minute, "how long SIGTERM waits for the daemon's turn, except in a rollout")
	cmd.Flags().StringVar(&d.stateDir, "state-dir", "", stateDirHelp)
}
