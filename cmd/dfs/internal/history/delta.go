package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
	"dfs/proto/mirrorpb"
)

// diffAuthor has created the snapshots that stand for the present while dfs diff runs.
const diffAuthor = "dfs diff"

// differ is one run of dfs diff.
type differ struct {
	*verbs
	cmd                    *cobra.Command
	path, since, until     string
	fromRoot, ranges, null bool
	req                    *mirrorpb.DeltaRequest
}

func newDiff(g *verbs) *cobra.Command {
	d := &differ{verbs: g}
	d.cmd = &cobra.Command{
		Use:   "diff FOLDER --since WHEN",
		Short: "List what has changed between two snapshots, with moves, hard links and byte ranges",
		Long: `Lists what has changed below a folder. Its cost follows the change, not the tree. A moved or
removed folder is one line. Paths are relative to the folder.

Any user can compare two snapshots, and sees the folders that the user may list in them. Only
an admin can compare with the present, since that takes a snapshot for a moment. If a folder
could not be compared, its line says "unknown", and the command exits with 1.
The snapshot for-diff-... of a killed run stays until a run a day later, or until you remove it.`,
		Example: `  dfs diff /mnt/dfs/site --since monday
  dfs diff /mnt/dfs/db --since before-upgrade --until 14:05 --ranges -o json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if d.path = args[0]; d.since == "" {
				return cli.Usagef("--since is missing: name a snapshot, or a time such as 14:05 or 1h")
			}
			return d.run(cmd.Context())
		},
	}
	f := d.cmd.Flags()
	f.StringVar(&d.since, "since", "", "name of a snapshot, or a time")
	f.StringVar(&d.until, "until", "", "another snapshot or time (default: now; for other users than admins, the newest snapshot)")
	f.BoolVar(&d.ranges, "ranges", false, "also list the byte ranges that may differ")
	f.BoolVarP(&d.null, "null", "0", false, "print only the old and new paths, each with a NUL after it")
	command.RootFlag(d.cmd, &d.fromRoot)
	return d.cmd
}

func (d *differ) run(ctx context.Context) (err error) {
	d.req = &mirrorpb.DeltaRequest{Ranges: d.ranges}
	if d.req.Top, err = d.RealFolder(ctx, d.path, d.fromRoot); err != nil {
		return err
	}
	var list []*adminpb.Snapshot
	if d.fromRoot {
		list, err = d.snapshotsFor(ctx, &adminpb.Target{Folder: d.req.Top})
	} else if d.path, err = filepath.EvalSymlinks(d.path); err == nil {
		list, err = d.snapshotsByMount(ctx, d.path)
	}
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(s *adminpb.Snapshot) bool { return s.By == diffAuthor })
	warnOfName(d.cmd.ErrOrStderr(), list, d.since)
	from, err := pickSnapshot(list, d.since, true)
	if err != nil {
		return err
	}
	if from.Name != d.since { // a time seldom has a snapshot, and the first one of a day lacks the changes before it
		fmt.Fprintf(d.cmd.ErrOrStderr(), "note: only the changes since the snapshot %s\n", snapshotText(from))
	}
	var to *adminpb.Snapshot
	if d.until != "" {
		to, err = pickSnapshot(list, d.until, false)
	} else if to, err = d.present(ctx); err == nil {
		signal.Ignore(syscall.SIGPIPE) // which would leave the snapshot behind
		defer d.forget(ctx, to)
		to.Name = ""
	} else if command.NotAllowed(err) {
		if to, err = list[len(list)-1], nil; to == from {
			return fmt.Errorf("%s is the newest snapshot, and only an admin can compare with the present", from.Name)
		}
		fmt.Fprintf(d.cmd.ErrOrStderr(), "note: up to the newest snapshot, %s\n", snapshotText(to))
	}
	if err != nil {
		return err
	}
	d.req.From, d.req.To = from.Number, to.Number
	err = d.list(ctx, deltaView{Schema: "dfs.delta/v1", From: from.Name, To: to.Name, Changes: []*changeView{}})
	if err == nil && to.Unflushed && d.until == "" {
		return errors.New("the list may lack the last changes of a mount that did not write back in time: see 'dfs clients list'")
	}
	return err
}

// present creates a snapshot of the nearest subvolume, and removes those that killed runs have left.
func (d *differ) present(ctx context.Context) (*adminpb.Snapshot, error) {
	have, err := d.askSnapshots(ctx, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: d.req.Top}})
	if err != nil {
		return nil, err
	}
	req := &adminpb.CreateSnapshotRequest{Name: fmt.Sprintf("for-diff-%08x", rand.Uint32()), By: diffAuthor, Nonce: rand.Uint64(), WithoutLate: true}
	made, err := d.createSnapshot(ctx, req, have.Area, d.path)
	for _, s := range have.Snapshots {
		if err == nil && s.By == diffAuthor && timeOf(made).Sub(timeOf(s)) > 24*time.Hour {
			d.forget(ctx, s)
		}
	}
	return made, err
}

func (d *differ) forget(ctx context.Context, s *adminpb.Snapshot) {
	if _, err := command.Call(context.WithoutCancel(ctx), d.Admin, "", adminpb.AdminClient.RemoveSnapshot, &adminpb.RemoveSnapshotRequest{Number: s.Number}); err != nil {
		fmt.Fprintf(d.cmd.ErrOrStderr(), "warning: a snapshot by %q stays: %v\n", diffAuthor, err)
	}
}

func (d *differ) list(ctx context.Context, v deltaView) error {
	p := newDeltaPrinter(cli.Raw(d.cmd.OutOrStdout()), d.Output, d.null, v)
	if !d.cmd.Flags().Changed("timeout") { // the first page of a large change takes a while
		d.Timeout = max(d.Timeout, 2*time.Minute)
	}
	for more := true; more; more = d.req.After != nil {
		page, err := d.page(ctx)
		if errors.Is(err, syscall.ESTALE) {
			err = errors.New("a snapshot was removed or purged meanwhile")
		} else if page.GetReplaced() {
			err = fmt.Errorf("in %s, something else had the path of this folder: compare the folder above it, or use 'dfs snapshot diff'", v.From)
		}
		if err == nil {
			d.req.After, err = page.Next, p.print(page.Changes)
		}
		if errors.Is(err, syscall.EPIPE) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return p.end()
}

func (d *differ) page(ctx context.Context) (page *mirrorpb.DeltaReply, err error) {
	if d.fromRoot {
		err = d.Leader(ctx, "", func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			page, err = mirrorpb.NewMirrorsClient(conn).Delta(ctx, d.req)
			return err
		})
		return page, err
	}
	question, err := proto.Marshal(d.req)
	if page = new(mirrorpb.DeltaReply); err != nil {
		return nil, err
	}
	return page, command.ByMount(d.path, d.Ask(ctx, d.path, &adminpb.Question{About: &adminpb.Question_Delta{Delta: question}}, page))
}
