package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/host/setup"
	"dfs/meta/integrity/autobackup"
	"dfs/meta/integrity/backupfile"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/row"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// backupView is the schema of `dfs meta backup -o json`, verify and restore.
type backupView struct {
	Schema   string    `json:"schema"` // dfs.backup/v1
	File     string    `json:"file"`
	Cluster  string    `json:"cluster"`
	Level    uint32    `json:"level"`
	Index    uint64    `json:"index"`
	Made     time.Time `json:"made"`
	Program  string    `json:"program"`
	Rows     uint64    `json:"rows"`
	Bytes    uint64    `json:"bytes"`
	Hash     string    `json:"sha256"`
	Problems []string  `json:"problems"`
}

func newBackupView(file string, c masterdir.Checked) backupView {
	v := backupView{Schema: "dfs.backup/v1", File: file, Cluster: c.Cluster.String(), Level: c.Level, Index: c.Index, Made: c.Made, Program: c.Program,
		Rows: c.Rows, Bytes: c.Bytes, Hash: c.Hash, Problems: []string{}}
	for _, p := range c.Problems {
		v.Problems = append(v.Problems, p.String())
	}
	return v
}

func (v backupView) table() command.Table {
	return command.Table{
		Columns: []string{"FILE", "CLUSTER", "INDEX", "MADE", "ROWS", "BYTES", "PROBLEMS", "LEVEL", "PROGRAM", "SHA256"}, Narrow: 7,
		Rows: [][]string{{v.File, v.Cluster, fmt.Sprint(v.Index), v.Made.Format(time.RFC3339), fmt.Sprint(v.Rows), fmt.Sprint(v.Bytes), fmt.Sprint(len(v.Problems)),
			fmt.Sprint(v.Level), v.Program, v.Hash}},
	}
}

// show prints a backup, and fails when its rows contradict each other.
func (v backupView) show(g *global, cmd *cobra.Command) error {
	if err := g.Emit(cmd, v, v.table(), nil); err != nil {
		return err
	}
	for _, p := range v.Problems {
		fmt.Fprintln(cmd.ErrOrStderr(), p)
	}
	if len(v.Problems) > 0 {
		return &cli.ExitCode{Code: cli.ExitUnhealthy, Err: fmt.Errorf("the metadata has %s", command.Count(len(v.Problems), "problem"))}
	}
	return nil
}

func newMeta(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "meta",
		Short: "Back up, verify, restore and read the metadata",
		Long: `A backup has all metadata of one moment: names, attributes, and where the bytes of files
are. The bytes themselves stay on the chunk servers.`,
	}, newMetaBackup(g), newMetaVerify(g), newMetaRestore(g), newMetaDump(g))
}

func newMetaBackup(g *global) *cobra.Command {
	var keep time.Duration
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Write all metadata to a file, while the cluster is in use",
		Long: `Writes all metadata of one moment to FILE, which must not exist. Programs do not wait for
it. The command checks the backup while it writes. With - as FILE, it writes to the standard
output: keep that output only if the command succeeds.

FILE has no bytes of files. The cluster goes on to free and move bytes, so an older FILE
brings back fewer files. With --keep it frees none for that time, unless space is short, and
it repairs and moves the bytes of the backup as those of files.`,
		Example: "  dfs meta backup /backup/dfs-$(date +%F) --keep 24h",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keep < 0 {
				return cli.Usagef("--keep=%v: want 0 or more, for example 24h", keep)
			}
			var c masterdir.Checked
			var err error
			if args[0] == "-" {
				c, err = g.pipeBackup(cmd.Context(), cli.Raw(cmd.OutOrStdout()), keep)
				cmd.SetOut(cmd.ErrOrStderr()) // for the summary
			} else {
				c, err = g.backup(cmd.Context(), args[0], keep)
			}
			if err != nil {
				return err
			}
			if keep == 0 {
				fmt.Fprintln(cmd.ErrOrStderr(), "this backup loses files as the cluster frees and moves their bytes: --keep prevents that for a time")
			}
			return newBackupView(args[0], c).show(g, cmd)
		},
	}
	cmd.Flags().DurationVar(&keep, "keep", 0, "how long the cluster frees no bytes (to end it: dfs config set keep-dead-until=)")
	return cmd
}

// keepDead has the cluster free no bytes for some time. It does not shorten the time of an earlier backup.
func (g *global) keepDead(ctx context.Context, keep time.Duration) error {
	const name = "keep-dead-until"
	v, err := g.FetchConfig(ctx, name)
	if err != nil {
		return fmt.Errorf("--keep: %w", err)
	}
	now, err := g.LeaderTime(ctx)
	if err != nil {
		return fmt.Errorf("--keep: %w", err)
	}
	until := now.Add(keep + max(time.Since(now), 0)) // either clock may be behind
	if set, err := time.Parse(time.RFC3339, v.Settings[0].Value); err == nil && set.After(until) {
		return nil
	}
	return g.Admin(ctx, "", func(ctx context.Context, c adminpb.AdminClient) error {
		_, err := c.SetConfig(ctx, &adminpb.SetConfigRequest{Name: name, Value: until.UTC().Format(time.RFC3339)})
		return err
	})
}

// backup writes a backup. The file gets its name when it is complete.
func (g *global) backup(ctx context.Context, name string, keep time.Duration) (c masterdir.Checked, err error) {
	if _, err := os.Lstat(name); err == nil {
		return c, cli.Refusedf("%s is there already: choose another name", name)
	}
	addrs, err := g.Addresses(ctx, "")
	if err != nil {
		return c, err
	}
	part, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".part-*")
	if err != nil {
		return c, err
	}
	defer func() {
		err = errors.Join(err, part.Close())
		if err != nil {
			err = errors.Join(err, os.Remove(part.Name()))
		}
	}()
	c, err = g.streamBackup(ctx, addrs, keep, part, func() error { return errors.Join(part.Truncate(0), seekStart(part)) })
	if err != nil {
		return c, err
	}
	if err := part.Sync(); err != nil {
		return c, err
	}
	if err := os.Link(part.Name(), name); err != nil { // fails if the name exists
		return c, err
	}
	return c, os.Remove(part.Name())
}

// pipeBackup writes a backup to a stream, which cannot begin again after a change of the leader.
func (g *global) pipeBackup(ctx context.Context, out io.Writer, keep time.Duration) (masterdir.Checked, error) {
	addrs, err := g.Addresses(ctx, "")
	if err != nil {
		return masterdir.Checked{}, err
	}
	return g.streamBackup(ctx, addrs, keep, out, func() error { return errors.New("the backup was interrupted: discard the output, and try again") })
}

// streamBackup checks a backup while it writes it. rewind takes back what a failed attempt has written.
func (g *global) streamBackup(ctx context.Context, addrs []string, keep time.Duration, out io.Writer, rewind func() error) (c masterdir.Checked, err error) {
	if keep > 0 {
		if err := g.keepDead(ctx, keep); err != nil {
			return c, err
		}
	}
	masters := g.Connect(addrs)
	defer masters.Close()
	written := false
	err = masters.Stream(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		if written {
			if err := rewind(); err != nil {
				return err
			}
		}
		in, err := adminpb.NewAdminClient(conn).Backup(ctx, &adminpb.BackupRequest{})
		if err != nil {
			return err
		}
		parts := &autobackup.PartReader{Next: func() ([]byte, error) {
			p, err := in.Recv()
			written = written || err == nil
			return p.GetData(), err
		}}
		c.Tail, err = backupfile.Read(io.TeeReader(parts, out), func(h backupfile.Head) error { c.Head = h; return nil }, func(_, _ []byte) error { return nil })
		if parts.Err != nil && !errors.Is(parts.Err, io.EOF) {
			return parts.Err // why the stream ended early
		}
		return err
	})
	return c, command.WithExitCode(err)
}

func seekStart(f *os.File) error {
	_, err := f.Seek(0, io.SeekStart)
	return err
}

func newMetaVerify(g *global) *cobra.Command {
	var scratch string
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Check that a backup is whole and can be restored",
		Long: `Restores the backup into a scratch folder, and checks that its rows agree. It does not
check that the chunk servers still have the bytes of its files.

Exit codes: 0 the backup is good, 1 it cannot be used, 3 its rows contradict each other.`,
		Example: "  dfs meta verify /backup/dfs-2026-12-01",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := masterdir.OpenBackup(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			dir, err := os.MkdirTemp(scratch, "dfs-verify-")
			if err != nil {
				return err
			}
			defer os.RemoveAll(dir)
			c, err := masterdir.VerifyBackup(in, filepath.Join(dir, "rows"))
			if err != nil {
				return err
			}
			return newBackupView(args[0], c).show(g, cmd)
		},
	}
	cmd.Flags().StringVar(&scratch, "scratch", "", "where to make the scratch folder; it needs space for the metadata (default: the system's temporary folder)")
	return cmd
}

func newMetaRestore(g *global) *cobra.Command {
	o := masterdir.RestoreOptions{}
	var from []string
	var authority string
	cmd := &cobra.Command{
		Use:   "restore [FILE] --dir DIR --name NAME",
		Short: "Restore the metadata when the disks of all masters are lost",
		Long: `Restores the metadata into DIR, the empty folder of the first master. Use FILE, or
--from-chunk-servers for the newest copy that the masters left on the chunk servers.
The restored master refuses to start while a master of the old cluster still answers.

Keep the chunk servers running. The restored master asks them which numbers of files and
chunks the cluster has used. If their addresses have changed since FILE was made, give both.

Then start this master at its old address, with --name NAME and without --bootstrap.
Start the other masters with empty folders and --join. Chunk servers and clients reconnect
by themselves. Each file that was open reports one I/O error.

If the cluster has certificates, give it --authority FILE: authority.pem from the folder of any
of its masters. Without it all certificates end, and each program needs a token once.

The chunk servers keep all that they have for --keep, so that data written after the backup
stays on their disks.`,
		Example: `  dfs meta restore /backup/dfs-2026-12-01 --dir /var/lib/dfs/master --name master-1 --authority authority.pem
  dfs meta restore --from-chunk-servers 10.0.0.1,10.0.0.2,10.0.0.3 --dir /var/lib/dfs/master --name master-1 --authority authority.pem`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.Dir == "" || o.Name == "" {
				return cli.Usagef("want both --dir and --name: the folder and the name of the first master")
			}
			if len(args) == 0 && len(from) == 0 {
				return cli.Usagef("want a FILE or --from-chunk-servers")
			}
			if o.Keep < 0 {
				return cli.Usagef("--keep=%v: want 0 or more, for example 168h", o.Keep)
			}
			// A restore into a spare folder tests a backup, so it is no error that the cluster runs.
			known, _ := g.Addresses(cmd.Context(), "") // a new machine knows no master
			if live := setup.Listening(cmd.Context(), known); len(live) > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: a master still answers at %s: the restored one will not start beside a master of its cluster\n", strings.Join(live, ", "))
			}
			o.Masters = setup.PlacesOfMasters(known, from)
			o.Version = cli.Version()
			if authority != "" {
				b, err := os.ReadFile(authority)
				if err != nil {
					return err
				}
				if o.Authority, err = auth.DecodeAuthority(b); err != nil {
					return fmt.Errorf("%s: %w", authority, err)
				}
			}
			if len(from) > 0 {
				pool := rpc.NewPool(0, nil)
				defer pool.Close()
				if o.Authority != nil {
					admin, err := o.Authority.Admin()
					if err != nil {
						return err
					}
					pool.Secure(auth.NewRing(admin))
				}
				addrs, err := input.Addresses(strings.Join(from, ","), input.ChunkPort)
				if err != nil {
					return cli.Usagef("--from-chunk-servers: %w", err)
				}
				if len(args) == 0 {
					c, err := autobackup.RestoreFromServers(cmd.Context(), pool, addrs, o, func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) })
					if err != nil {
						return err
					}
					afterRestore(cmd, c)
					return newBackupView(o.Dir, c).show(g, cmd)
				}
				if o.Restores, err = autobackup.CountRestores(cmd.Context(), pool, addrs); err != nil {
					return fmt.Errorf("--from-chunk-servers: %w", err)
				}
			}
			in, err := masterdir.OpenBackup(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			c, err := masterdir.RestoreBackup(in, o)
			if err != nil {
				return err
			}
			afterRestore(cmd, c)
			fmt.Fprintln(cmd.ErrOrStderr(), "if the chunk servers have a newer copy, --from-chunk-servers without a FILE loses less")
			return newBackupView(args[0], c).show(g, cmd)
		},
	}
	cmd.Flags().StringSliceVar(&from, "from-chunk-servers", nil, "chunk servers to take the newest copy from, HOST[:PORT],...")
	cmd.Flags().StringVar(&authority, "authority", "", "authority.pem from the folder of a master, or a copy")
	cmd.Flags().StringVar(&o.Dir, "dir", "", "empty folder of the master")
	cmd.Flags().StringVar(&o.Name, "name", "", "name of the master")
	cmd.Flags().DurationVar(&o.Keep, "keep", 7*24*time.Hour, "how long the chunk servers keep all that they have now (to change it: dfs config set keep-unknown-until=...)")
	return cmd
}

// afterRestore says what is left to do.
func afterRestore(cmd *cobra.Command, c masterdir.Checked) {
	fmt.Fprintln(cmd.ErrOrStderr(), "files may have lost bytes that were freed or moved since the backup: when all servers are up, 'dfs check --lost' names them")
	if c.Reopened.Cluster {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: with this backup the cluster lets in everybody: if you had secured it since, keep strangers off its network until you have repeated 'dfs auth enable' and 'dfs auth require'")
	}
	if keys := c.Reopened.Keys; len(keys) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "these S3 keys are back; before gateways start, run 'dfs s3 key remove' for those that had ended: %s\n", cli.Printable(strings.Join(keys, ", ")))
	}
	if keys := c.Reopened.Trusting; len(keys) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "these S3 keys have their old trust rules again, which need no secret; check them with 'dfs s3 key trust': %s\n", cli.Printable(strings.Join(keys, ", ")))
	}
	if keys := c.Reopened.LostKeys; len(keys) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "these S3 keys do not work, because the backup is of another CA; remove them, and add new ones: %s\n", cli.Printable(strings.Join(keys, ", ")))
	}
	if buckets := c.Reopened.Buckets; len(buckets) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "these buckets have their old policy or ACL again, which may let in guests that you have shut out since: %s\n", cli.Printable(strings.Join(buckets, ", ")))
	}
	if buckets := c.Reopened.Blocked; len(buckets) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "public access to these buckets is blocked until you run 'aws s3api delete-public-access-block --bucket NAME': %s\n", cli.Printable(strings.Join(buckets, ", ")))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Reopened.Tightened)) {
		fmt.Fprintf(cmd.ErrOrStderr(), "public access to %s is blocked until you put its own block back: aws s3api put-public-access-block --bucket %[1]s --public-access-block-configuration %s\n", cli.Printable(name), c.Reopened.Tightened[name])
	}
	if folders := c.Reopened.Demoted; len(folders) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "these folders are read-only, because their mirrors may have taken over; if not, run 'dfs mirror promote' for them here: %s\n", cli.Printable(strings.Join(folders, ", ")))
	}
	if c.NewAuthority {
		fmt.Fprintln(cmd.ErrOrStderr(), "all certificates have ended: when the master runs, start each master, chunk server and mount once with a token of 'dfs auth token --role ROLE'")
	}
}

func newMetaDump(*global) *cobra.Command {
	return &cobra.Command{
		Use:   "dump FILE",
		Short: "Print a backup in a readable form",
		Long: `Prints the head of the backup, one JSON object for each row, and the tail. docs/formats.md
describes the rows.`,
		Example: `  dfs meta dump /backup/dfs-2026-12-01 | jq 'select(.kind == "inode")'`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := masterdir.OpenBackup(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			w := bufio.NewWriter(cli.Raw(cmd.OutOrStdout()))
			encode := func(v any) error {
				var line bytes.Buffer
				enc := json.NewEncoder(&line)
				enc.SetEscapeHTML(false)
				err := enc.Encode(v)
				if err == nil {
					_, err = w.Write(cli.JSON(line.Bytes()))
				}
				return err
			}
			tail, err := masterdir.ReadBackup(in, func(h backupfile.Head) error { return encode(h) }, func(k, v []byte) error {
				row, err := row.Dump(k, v)
				if err != nil {
					return err
				}
				return encode(row)
			})
			if err == nil {
				err = encode(tail)
			}
			return errors.Join(err, w.Flush())
		},
	}
}
