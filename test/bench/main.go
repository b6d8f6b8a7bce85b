package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
)

func main() { os.Exit(cli.Run(context.Background(), newCommand(), os.Args[1:])) }

func newCommand() *cobra.Command {
	root := &cobra.Command{Use: "bench", Short: "Measure a file system through a folder of it"}
	cli.Group(root, newRun(), newTable(), newProbe(), newLoopback(), newFill(), newWatch(), newList())
	return root
}

func newRun() *cobra.Command {
	var o options
	var jsonFile string
	var only []string
	cmd := &cobra.Command{
		Use:   "run FOLDER [THE SAME ON OTHER MOUNTS ...]",
		Short: "Run the workloads in a new folder below FOLDER and remove it",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.others = args[1:]
			selected, err := selection(only, len(o.others) > 0)
			if err != nil {
				return err
			}
			folder, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			o.progress = cmd.ErrOrStderr()
			report, err := run(cmd.Context(), folder, selected, o)
			if err != nil {
				return err
			}
			if jsonFile != "" {
				if err := report.save(jsonFile); err != nil {
					return err
				}
			}
			report.print(cmd.OutOrStdout())
			return cmp.Or(printCounts(cmd.OutOrStdout(), addRound(nil, "workload", report)[0]), report.failure())
		},
	}
	f := cmd.Flags()
	f.StringVar(&jsonFile, "json", "", "write the results to this file")
	f.BoolVar(&o.quick, "quick", false, "small sizes: a look, not a measurement")
	f.StringSliceVar(&only, "only", nil, "workloads or groups to run (see bench list)")
	f.StringVar(&o.remount, "remount", "", "shell command that mounts FOLDER anew, run where a workload wants cold caches")
	f.StringVar(&o.metrics, "metrics", "", "shell command that prints the metrics of the dfs mounts; their growth stands beside each rate")
	f.StringVar(&o.before, "before", "", "shell command to run before each workload, such as one that takes a snapshot; its time does not count")
	return cmd
}

func newTable() *cobra.Command {
	var pairs bool
	cmd := &cobra.Command{
		Use:   "table NAME=FILE ...",
		Short: "Medians of runs, as Markdown, and the first NAME's ratio to each other",
		Long: `Prints one line for each workload: the median of each NAME's files, and how many
times as fast the first NAME is as each other. A NAME may come several times: its
rounds.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var systems []system
			for _, arg := range args {
				name, file, ok := strings.Cut(arg, "=")
				if !ok {
					return cli.Usagef("%q: want NAME=FILE", arg)
				}
				r, err := load(file)
				if err != nil {
					return err
				}
				systems = addRound(systems, name, r)
			}
			table := printTable
			if pairs {
				table = printPairs
			}
			err := table(cmd.OutOrStdout(), systems)
			for _, s := range systems {
				err = cmp.Or(err, printCounts(cmd.OutOrStdout(), s))
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&pairs, "pairs", false, "compare round by round, and print each ratio with its confidence interval")
	return cmd
}

func newProbe() *cobra.Command {
	return &cobra.Command{
		Use:   "probe FOLDER [THE SAME ON ANOTHER MOUNT]",
		Short: "Say whether fsync in FOLDER reaches the disk",
		Long: `Writes and fsyncs one file many times and counts the flushes that the block
devices of this machine were asked for meanwhile. When all servers of a file system
are on this machine, a file system whose fsync is durable causes at least one for
each fsync that came alone.

With a second folder it also says whether that mount sees changes at once.`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := probe(args[0])
			if err == nil && len(args) > 1 {
				var seen string
				seen, err = probeSecondMount(args[0], args[1])
				text += "; a second mount sees changes at once: " + seen
			}
			if err != nil {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), text)
			return nil
		},
	}
}

func newList() *cobra.Command {
	var oneMount bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the groups and their workloads",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			list := groups()
			if oneMount {
				list = oneMountGroups()
			}
			for _, g := range list {
				var names []string
				for _, s := range g.steps {
					names = append(names, s.name)
				}
				fmt.Fprintf(cmd.OutOrStdout(), "%-14s  %s\n", g.name, strings.Join(names, " "))
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&oneMount, "one-mount", false, "leave out the groups that need several mounts")
	return cmd
}

// options of one run.
type options struct {
	quick    bool
	remount  string
	before   string
	metrics  string
	others   []string // the folder on other mounts
	progress interface{ Write([]byte) (int, error) }
}

// size is the full or the quick size of something.
func (o options) size(full, quick int) int {
	if o.quick {
		return quick
	}
	return full
}

// timed is how long fn took.
func timed(fn func() error) (time.Duration, error) {
	start := time.Now()
	err := fn()
	return time.Since(start), err
}
