package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/client"
	"dfs/cmd/dfs/internal/classes"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/placement"
)

// policyView is the schema of `dfs policy get -o json`.
type policyView struct {
	Schema    string `json:"schema"` // dfs.policy/v1
	Path      string `json:"path"`
	Exact     []byte `json:"path_bytes,omitempty"` // when it is not UTF-8
	Policy    string `json:"policy"`
	Survives  int    `json:"survives"`  // servers that may be lost without losing data
	WritesAt  int    `json:"writes_at"` // servers that must be up for writes
	Overhead  string `json:"overhead"`  // raw bytes for one byte of data
	Fragments int    `json:"fragments"`

	StoredAs []string `json:"stored_as,omitempty"` // other policies that data of the file has, as after aging
}

func newPolicyView(path string, names dfs.Classes, l dfs.Layout) policyView {
	return policyView{
		Schema: "dfs.policy/v1", Path: path, Exact: cli.Bytes(path), Policy: names.Policy(l), Survives: l.Parity(), WritesAt: l.MinWrite(),
		Overhead: fmt.Sprintf("%.2f", float64(l.Width())/float64(l.Data())), Fragments: l.Width(),
	}
}

func (v policyView) table() command.Table {
	return command.Table{
		Columns: []string{"PATH", "POLICY", "SURVIVES", "WRITES AT", "RAW BYTES PER BYTE"},
		Rows:    [][]string{{v.Path, v.Policy, command.Count(v.Survives, "lost server"), command.Count(v.WritesAt, "server") + " up", v.Overhead}},
	}
}

func newPolicy(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "policy",
		Short: "Choose replication or erasure coding for a folder",
		Long: `A storage policy says how data is kept: copies=3, or ec=4+2 for erasure coding. New files
and folders inherit the policy of their folder. Existing files keep their own until
"dfs policy apply". With a class, as in ec=4+2,on=hdd, only servers of that class get the data.`,
	}, newPolicyGet(g), newPolicySet(g), newPolicyTest(g), newPolicyApply(g), g.classes().Age())
}

func (g *global) classes() classes.Commands {
	return classes.Commands{Env: &g.Env, ConfirmLevel: g.confirmLevel}
}

func newPolicyGet(g *global) *cobra.Command {
	var fromRoot bool
	cmd := &cobra.Command{
		Use:     "get PATH",
		Short:   "Show the policy of a folder or file",
		Example: "  dfs policy get /mnt/dfs/home",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := g.policyOf(cmd.Context(), args[0], fromRoot)
			if err != nil {
				return err
			}
			for _, other := range v.StoredAs {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: it has data that is stored as %s: see 'dfs where -o wide' and 'dfs policy age'\n", other)
			}
			return g.Emit(cmd, v, v.table(), nil)
		},
	}
	command.RootFlag(cmd, &fromRoot)
	return cmd
}

// policyOf reads all extents of a file, because it survives only what its least safe data does.
func (g *global) policyOf(ctx context.Context, path string, fromRoot bool) (v policyView, _ error) {
	for off := uint64(0); ; {
		where, err := g.fetchWhere(ctx, path, fromRoot, off, command.WhereMax)
		if err != nil {
			return v, err
		} else if off == 0 {
			v = newPolicyView(path, where.classes, where.layout)
		}
		for _, l := range where.others {
			if name := where.classes.Policy(l); !slices.Contains(v.StoredAs, name) {
				v.StoredAs, v.Survives = append(v.StoredAs, name), min(v.Survives, l.Parity())
			}
		}
		if !where.More || len(where.Extents) == 0 {
			return v, nil
		}
		last := where.Extents[len(where.Extents)-1]
		off = last.Off + uint64(last.Len)
	}
}

func newPolicySet(g *global) *cobra.Command {
	var fromRoot, dryRun, recursive, force bool
	cmd := &cobra.Command{
		Use:   "set PATH POLICY",
		Short: "Set the policy of a folder",
		Long: `Sets the policy for files and folders that are created in PATH from now on. Refused if the
cluster has too few chunk servers for it. Existing subfolders keep their policies, unless
you add --recursive.`,
		Example: `  dfs policy set /mnt/dfs/scratch copies=2
  dfs policy set --root /archive ec=4+2,on=hdd`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			policy := strings.Join(args[1:], " ") // copies = 2
			if _, _, err := dfs.CutPolicy(policy); err != nil {
				return cli.Usagef("%w", err)
			}
			where, err := g.fetchWhere(cmd.Context(), args[0], fromRoot, 0, 1)
			if err != nil {
				return err
			}
			if where.Type != "folder" {
				return fmt.Errorf("%s is a %s: a policy is set on a folder", args[0], where.Type)
			}
			status, err := g.fetchStatus(cmd.Context())
			if err != nil {
				return err
			}
			l, err := status.classNames.ParsePolicy(policy)
			if err != nil {
				return cli.Usagef("%w", err)
			}
			if have := upServers(&status, l.Class()); have < l.Width() {
				return cli.Refusedf("%s needs %s, %d are up: add servers, or choose fewer copies", status.classNames.Policy(l), command.Count(l.Width(), "chunk server"), have)
			}
			if err := roomFor(&status, l); err != nil {
				return cli.Refusedf("%v", err)
			}
			if recursive && !force {
				if err := g.refuseWeakening(cmd.Context(), args[0], dfs.Ino(where.Ino), l); err != nil {
					return err
				}
			}
			v := newPolicyView(args[0], status.classNames, l)
			if !dryRun {
				if err := g.setPolicy(cmd, args[0], dfs.Ino(where.Ino), l, v.Policy, recursive); err != nil {
					return err
				}
			}
			return g.Emit(cmd, v, v.table(), nil)
		},
	}
	command.RootFlag(cmd, &fromRoot)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only test whether the cluster can hold it")
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "also set it on all existing folders below")
	cmd.Flags().BoolVar(&force, "force", false, "with --recursive, also replace the safer policies that subfolders have of their own")
	return cmd
}

// roomFor returns why the cluster map has no room for the groups of a policy; nil if it has.
func roomFor(status *statusView, l dfs.Layout) error {
	used, buckets := map[dfs.Layout]bool{}, uint32(0)
	for _, g := range status.Groups {
		if have, err := status.classNames.ParsePolicy(g.Policy); err == nil {
			used[have], buckets = true, max(buckets, g.Total)
		}
	}
	return placement.RoomFor(l, used, buckets)
}

func upServers(status *statusView, c dfs.Class) int {
	n := 0
	for _, s := range status.Servers {
		if s.State == dfs.ServerUp.String() && s.class == c {
			n++
		}
	}
	return n
}

// dialClusterOf opens a client of the cluster that a path is on.
func (g *global) dialClusterOf(ctx context.Context, path string) (*client.FS, error) {
	addrs, err := g.Addresses(ctx, path)
	if err != nil {
		return nil, err
	}
	return g.Dial(ctx, client.Config{Masters: addrs, OpTimeout: g.Timeout})
}

func (g *global) setPolicy(cmd *cobra.Command, path string, ino dfs.Ino, l dfs.Layout, policy string, recursive bool) error {
	fs, err := g.dialClusterOf(cmd.Context(), path)
	if err != nil {
		return err
	}
	err = fs.SetPolicy(cmd.Context(), dfs.Cred{}, ino, l)
	if err == nil && recursive {
		err = g.setPolicyBelow(cmd.Context(), fs, ino, path, l, policy)
	} else if err == nil {
		noteOtherPolicies(cmd, fs, ino, path)
	}
	if errors.Is(err, dfs.EINVAL) && l.Class() != 0 {
		err = cli.Refusedf("the leader refuses this policy, and its log says why. A class needs all mounts and gateways upgraded: 'dfs clients list -o wide' shows their versions")
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; the leader may still be placing the groups of a new policy: run this again", err)
	}
	if cerr := fs.Close(); err == nil {
		err = cerr
	}
	return err
}
