package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/auth"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/host/machine"
	"dfs/internal/host/setup"
	"dfs/proto/adminpb"
)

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
			if err := setup.NeedServices(); err != nil {
				return err
			}
			return g.link().RestartAll(cmd.Context(), machine.All(), cmd.OutOrStdout(), patience)
		},
	}
	cmd.Flags().DurationVar(&patience, "wait", setup.RestartWait, "how long to wait before each restart, and after it")
	return cmd
}

func newSetupCheck() *cobra.Command {
	return &cobra.Command{
		Use:     "check",
		Short:   "Check the settings of the daemons of this machine",
		Long:    "Names each line in /etc/dfs that a daemon would ignore or refuse. Each restart by\n'dfs setup' does this first.",
		Example: "  dfs setup check",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return setup.CheckAll(cmd.Context(), cmd.OutOrStdout())
		},
	}
}

func newSetup(g *global) *cobra.Command {
	s := &setup.Plan{}
	run := func(cmd *cobra.Command, args []string) error {
		s.Link, s.Out, s.SetsSetuid = g.link(args...), cmd.OutOrStdout(), cmd.Flags().Changed("suid")
		return s.Run(cmd.Context())
	}
	found := &cobra.Command{
		Use:   "new MASTERS",
		Short: "Make a new cluster, on its first machine",
		Long: `MASTERS are the addresses of the machines that will be masters: one, three or five, this
one among them. The cluster requires certificates. The command prints what the other
machines run.`,
		Example: "  dfs setup new 10.0.0.1,10.0.0.2,10.0.0.3 --disk /srv/dfs --mount /mnt/dfs",
		Args:    cobra.MinimumNArgs(1),
		RunE:    func(cmd *cobra.Command, args []string) error { s.Founds = true; return run(cmd, args) },
	}
	join := &cobra.Command{
		Use:   "join TOKEN@MASTERS",
		Short: "Add this machine to a cluster",
		Long: `A machine whose address is among MASTERS becomes a master. 'dfs auth token --role ROLES'
prints a token. DFS_MASTERS can stand for the argument, which hides the token from other users.`,
		Example: `  dfs setup join dfs1-...@10.0.0.1,10.0.0.2,10.0.0.3 --disk /srv/disk1 --disk /srv/disk2
  dfs setup join dfs1-...@10.0.0.1,10.0.0.2,10.0.0.3 --mount /mnt/dfs`,
		Args: cobra.ArbitraryArgs,
		RunE: run,
	}
	join.Flags().BoolVar(&s.Master, "master", false, "run a master here, although MASTERS does not name this machine")
	for _, cmd := range []*cobra.Command{found, join} {
		f := cmd.Flags()
		f.StringArrayVar(&s.Disks, "disk", nil, "run a chunk server with this folder; give one for each disk")
		classFlag(cmd, &s.Class, "class of these disks, such as hdd; run the command once for each class")
		f.StringVar(&s.Mount, "mount", "", "mount the file system on this folder, now and at each boot")
		f.BoolVar(&s.Setuid, "suid", false, "let setuid programs and devices work on the mount; root of each machine that mounts can then become root here")
		f.StringVar(&s.Zone, "zone", "", "zone of the machine: room, rack or data centre")
	}
	return cli.Group(&cobra.Command{
		Use:   "setup",
		Short: "Make this machine a part of a cluster",
		Long: `Writes the settings of this machine to /etc/dfs and /etc/fstab, and starts its services.
It needs root, systemd and the packages. Run it again to go on after an error, or to add
a disk or a mount.`,
	}, found, join, newSetupS3(g), newSetupMirror(g), newSetupDisk(g), newSetupAddresses(g), newSetupLeave(g), newSetupRestore(g), newSetupCheck(), newSetupRestart(g))
}

// link returns the way to the cluster for a step of the setup. Masters among the arguments replace those of the flag.
func (g *global) link(masters ...string) *setup.Link {
	if len(masters) > 0 {
		g.Masters = strings.Join(masters, ",")
	}
	return &setup.Link{
		Masters: g.Masters, Timeout: g.Timeout, Security: g.security,
		Find: func(ctx context.Context) ([]string, *auth.Token, error) {
			addrs, err := g.Addresses(ctx, "")
			return addrs, g.Token, err
		},
		Call: func(ctx context.Context, masters string, keys *auth.Ring, fn func(context.Context, adminpb.AdminClient) error) error {
			as := *g
			as.Masters, as.Keys = masters, keys
			return as.Admin(ctx, "", fn)
		},
	}
}

func classFlag(cmd *cobra.Command, class *string, usage string) {
	cmd.Flags().StringVar(class, "class", "", usage)
	cli.Reads(cmd.Flags(), "class", dfs.ClassName)
}

func newSetupDisk(g *global) *cobra.Command {
	var class string
	var force bool
	verb := func(name, short, long string, change func(ctx context.Context, dirs []string, dir string) ([]string, error)) *cobra.Command {
		return &cobra.Command{
			Use: name + " FOLDER", Short: short, Long: long, Example: "  dfs setup disk " + name + " /srv/disk2", Args: cobra.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				return g.link().ChangeDisks(cmd.Context(), cmd.OutOrStdout(), args[0], class, change)
			},
		}
	}
	add := verb("add", "Give the chunk server of this machine another disk", "FOLDER is a new or empty folder on that disk. The server restarts in its turn.",
		setup.AddDisk)
	replace := verb("replace", "Use a new disk in the place of an old one", "Mount the new disk where the old one was. The other servers repair its data.\nKeep the old disk until 'dfs status' is healthy and 'dfs check --quick' succeeds: it may have the only whole copy.",
		setup.ReplaceDisk)
	remove := verb("remove", "Take a disk from the chunk server of this machine", "The server restarts without the folder, which keeps its files. The other servers repair\nits data on the remaining disks.",
		func(ctx context.Context, dirs []string, dir string) ([]string, error) {
			return g.link().RemoveDisk(ctx, dirs, dir, force)
		})
	classFlag(add, &class, "class of the disk, such as hdd; the first disk of a class starts the service dfs-chunk@CLASS")
	remove.Flags().BoolVar(&force, "force", false, "also if some data has only one copy")
	return cli.Group(&cobra.Command{Use: "disk", Short: "Add, replace or remove a disk of this machine"}, add, replace, remove)
}

func newSetupLeave(g *global) *cobra.Command {
	var l setup.Leaving
	var yes bool
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Take this machine out of its cluster",
		Long: `Unmounts, stops the daemons for good, and sets their settings aside. It removes no data.
It refuses while the cluster uses a daemon, and names the command that removes that one.
Without --master, --chunk, --class, --s3, --mirror or --mounts it takes all.`,
		Example: "  dfs setup leave\n  dfs setup leave --chunk --yes",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return l.Run(cmd.Context(), g.link(), cmd.OutOrStdout(), func(plan []string) error {
				fmt.Fprintf(cmd.ErrOrStderr(), "plan: %s\n", strings.Join(plan, ", "))
				return command.Confirm(cmd, yes)
			})
		},
	}
	f := cmd.Flags()
	f.BoolVar(&l.Master, "master", false, "take the master")
	f.BoolVar(&l.Chunk, "chunk", false, "take the chunk servers")
	classFlag(cmd, &l.Class, "of the chunk servers, take only that of this class")
	f.BoolVar(&l.S3, "s3", false, "take the S3 gateway")
	f.BoolVar(&l.Mirror, "mirror", false, "take dfs-mirror")
	f.BoolVar(&l.Mounts, "mounts", false, "take the mounts")
	f.BoolVar(&l.Force, "force", false, "do not ask the cluster whether it uses the daemons")
	f.BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

func newSetupAddresses(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "addresses MASTERS",
		Short: "Tell this machine the new addresses of the masters",
		Long: `Writes the list to /etc/dfs and /etc/fstab. Run it on each machine after a master was
added, replaced or moved. A master whose own address has changed restarts at once.
So does a chunk server that has not found the leader.`,
		Example: "  dfs setup addresses 10.0.0.1,10.0.0.2,10.0.0.4",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return g.link().SetAddresses(cmd.Context(), args, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
}

func newSetupRestore(g *global) *cobra.Command {
	cmd := newMetaRestore(g)
	cmd.Short = "Restore the metadata on this machine, when all masters are lost"
	cmd.Long = `Runs 'dfs meta restore' for the master of this machine, and starts that master. Its folder
must be empty, and no other master may answer.
A new machine needs --masters, with the address of this machine among them.
Then run 'dfs setup join' on the other masters, with a token for the role master.`
	cmd.Example = "  dfs setup restore --from-chunk-servers 10.0.0.1,10.0.0.2,10.0.0.3 --authority authority.pem"
	force := cmd.Flags().Bool("force", false, "also if a program answers at the address of a master")
	restore := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, s := cmd.Context(), &setup.Plan{Link: g.link(), Out: cmd.OutOrStdout(), Master: true}
		servers, _ := cmd.Flags().GetStringSlice("from-chunk-servers") // the flag exists
		dir, name := cmd.Flag("dir").Value.String(), cmd.Flag("name").Value.String()
		return s.Restore(ctx, dir, name, servers, *force, func(dir, name string) error {
			if err := errors.Join(cmd.Flags().Set("dir", dir), cmd.Flags().Set("name", name)); err != nil {
				return err
			}
			return restore(cmd, args)
		})
	}
	return cmd
}

func newSetupS3(g *global) *cobra.Command {
	var browser string
	cmd := &cobra.Command{
		Use:   "s3 [TOKEN@MASTERS]",
		Short: "Run an S3 gateway on this machine",
		Long: `The gateway serves HTTPS on port 7600, with a certificate that it makes.
A machine without a master needs a token of 'dfs auth token --role s3'.`,
		Example: "  dfs setup s3\n  dfs setup s3 --browser-listen :7601\n  dfs setup s3 dfs1-...@10.0.0.1,10.0.0.2,10.0.0.3",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			set := machine.Variables{}
			if cmd.Flags().Changed("browser-listen") {
				set["DFS_BROWSER_LISTEN"] = browser
			}
			return (&setup.Plan{Link: g.link(args...), Out: cmd.OutOrStdout()}).StartGateway(cmd.Context(), set)
		},
	}
	cmd.Flags().StringVar(&browser, "browser-listen", "", "also serve the page for buckets at this address, such as :7601; empty: end it (default: as before, at first no page)")
	cli.Reads(cmd.Flags(), "browser-listen", func(text string) (string, error) { return input.Listen(text, ":7601") })
	return cmd
}

func newSetupMirror(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "mirror [TOKEN@MASTERS]",
		Short: "Run the daemon for backups and mirrors on this machine",
		Long: `It runs as the user dfs-mirror, who must own each local folder that gets backups.
A machine without a master needs a token of 'dfs auth token --role admin'.`,
		Example: "  dfs setup mirror\n  dfs setup mirror dfs1-...@10.0.0.1,10.0.0.2,10.0.0.3",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return (&setup.Plan{Link: g.link(args...), Out: cmd.OutOrStdout()}).StartMirror(cmd.Context())
		},
	}
}
