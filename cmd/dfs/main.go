// Command dfs is the admin's tool. It shows the health of a cluster and where its data is, and
// changes policies, servers and settings. `dfs dev` runs a whole cluster in one process.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/backup"
	"dfs/cmd/dfs/internal/cache"
	"dfs/cmd/dfs/internal/command"
	"dfs/cmd/dfs/internal/history"
	"dfs/cmd/dfs/internal/rate"
	"dfs/internal/cli"
)

func main() {
	cli.HideTokens()
	os.Exit(cli.Run(context.Background(), newCommand(), os.Args[1:]))
}

// global is the receiver of the commands of this package.
type global struct{ command.Env }

const long = `dfs shows and changes a dfs cluster.

Commands find the masters by --masters or DFS_MASTERS, or by a path on a mount, or by
the working folder if that is on a mount, or by what 'dfs setup' has noted.
They print a table. -o json and -o yaml print the same facts for programs, with a
"schema" that keeps its meaning within a version.

Exit codes: 0 fine, 1 error, 2 usage, 3 unhealthy, 4 timed out, 5 refused for safety.

The manual starts at docs/README.md; the packages install it in /usr/share/doc/dfs.`

const example = `  dfs dev --dir /tmp/dfs --mount /mnt/dfs     # a whole cluster to try
  dfs status --masters 10.0.0.1:7400
  dfs where /mnt/dfs/some/file
  dfs policy set /mnt/dfs/scratch copies=2`

func newCommand() *cobra.Command {
	g := &global{}
	root := &cobra.Command{
		Use:     "dfs",
		Short:   "Show and change a dfs cluster",
		Long:    long,
		Example: example,
		Version: cli.Version(),
		Annotations: map[string]string{cli.Instead: "move mv rename=use mv on a mount;copy cp=use cp on a mount, or 'dfs clone' for a tree;" +
			"undelete undo=see 'dfs trash restore' and 'dfs snapshot restore'"},
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.BindEnv(cmd.Flags()); err != nil {
				return err
			}
			if note := cli.ZoneNote(); note != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "dfs:", cli.Printable(note))
			}
			return g.Check()
		},
	}
	root.SetVersionTemplate("dfs {{.Version}}\n")
	g.Register(root.PersistentFlags())
	cli.Group(root,
		newDev(g),
		newServe(),
		newSetup(g),
		newStatus(g),
		newHealth(g),
		newPage(g),
		newTop(g),
		newTrace(g),
		newWatch(g),
		newDoctor(g),
		newDebug(g),
		newServers(g),
		g.classes().Class(),
		newDisks(g),
		newWhere(g),
		newCheck(g),
		newDrill(g),
		newJobs(g),
		newPolicy(g),
		backup.Import(&g.Env),
		newClone(g),
		newRemove(g),
		interruptible(newDu(g)),
		interruptible(cache.Command(&g.Env)),
		newQuota(g),
		rate.Commands{Env: &g.Env, ConfirmLevel: g.confirmLevel}.Rate(),
		newMaster(g),
		newConfig(g),
		newAuth(g),
		newS3(g),
		newVolumes(g),
		newMeta(g),
		newClients(g),
		newLock(g),
		newBench(g),
		newVersion(g),
		newMan(),
	)
	root.AddCommand(history.Commands(&g.Env)...)
	root.AddCommand(backup.Commands(&g.Env, backup.Snapshots(&g.Env), backup.List(&g.Env), backup.Restore(&g.Env))...)
	groupByTask(root)
	return root
}
