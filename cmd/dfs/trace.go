package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs/internal/cli"
	"dfs/internal/cli/text"
	"dfs/proto/adminpb"
)

// operationView is the schema of one line of `dfs trace -o json`.
type operationView struct {
	Schema    string    `json:"schema"` // dfs.trace/v1
	Time      time.Time `json:"time"`
	Client    string    `json:"client"`
	User      string    `json:"user"`          // "-" for a recall
	Key       string    `json:"key,omitempty"` // of S3
	PID       uint32    `json:"pid"`           // of the thread
	Operation string    `json:"operation"`
	Path      string    `json:"path"`
	Exact     []byte    `json:"path_bytes,omitempty"` // when it is not UTF-8
	Bytes     uint64    `json:"bytes"`
	Result    string    `json:"result"` // ok, or an errno such as ENOENT
	Seconds   float64   `json:"seconds"`
	InClient  float64   `json:"client_seconds"`
	AtLeader  float64   `json:"leader_seconds"`
	AtChunks  float64   `json:"chunk_server_seconds"` // without their disks
	OnDisks   float64   `json:"disk_seconds"`
	InKernel  float64   `json:"kernel_seconds"`
	Limited   float64   `json:"limited_seconds"` // of client_seconds: waits for rate limits
}

// traceLine has fixed widths, because the lines come one by one.
const traceLine = "%-12s  %-13s %8s %8s %8s %8s %8s %8s  %-9s %9s  %-20s %-16s %s\n"

func newTrace(g *global) *cobra.Command {
	var s subject
	var slower time.Duration
	cmd := &cobra.Command{
		Use:   "trace PATH | CLIENT",
		Short: "Show each operation, and where its time went",
		Long: `Prints each operation of a client, or below a path on all mounts, about two seconds after its
end. The lines are sorted by start time, but a slow operation can appear late.
CLIENT is a host, HOST:MOUNTPOINT or a session of 'dfs clients list'.

TOOK is the time from the kernel's request to the answer. Its parts are:

  KERNEL  the mount waits until the kernel has dropped pages or names
  CLIENT  the mount's process works, or waits for its own programs or a rate limit
  LEADER  it waits for the leader, or through the leader for other mounts
  CHUNKS  it waits for chunk servers, and for the network to them
  DISK    it waits for the disks of chunk servers

A "recall" is a lease that the client has returned for another one.

-o json prints a line for each operation.`,
		Example: `  dfs trace /mnt/dfs/site
  dfs trace web-1 --slower 100ms`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if g.Output == "yaml" || g.Output == "name" {
				return cli.Usagef("--output=%s: want table or json", g.Output)
			}
			req, err := s.request(cmd.Context(), g, args)
			if err != nil {
				return err
			}
			req.Operations = true
			ctx, cancel := context.WithCancel(cmd.Context())
			defer cancel()
			out, users := cmd.OutOrStdout(), userNames{}
			begin := sync.OnceFunc(func() {
				if s.span > 0 {
					time.AfterFunc(s.span, cancel)
				}
				if g.Output != "json" {
					fmt.Fprintf(out, traceLine, "TIME", "OPERATION", "TOOK", "KERNEL", "CLIENT", "LEADER", "CHUNKS", "DISK", "RESULT", "BYTES", "ON", "BY", "PATH")
				}
			})
			batches, printed := make(chan []operationView), make(chan error, 1)
			go func() { // ends when batches is closed
				defer cancel()
				printed <- mergeByTime(batches, func(v operationView) error { return v.print(out, g.Output == "json") })
			}()
			err = g.watchActivity(ctx, req, func(r *adminpb.WatchReply) error {
				begin()
				var batch []operationView
				for _, op := range r.Operations {
					if time.Duration(op.Nanos) >= slower {
						batch = append(batch, operationOf(r.Session, op, users))
					}
				}
				select {
				case batches <- batch:
				case <-ctx.Done():
				}
				if r.LeftOut > 0 {
					fmt.Fprintf(cmd.ErrOrStderr(), "%d operations are left out, because too many came at once\n", r.LeftOut)
				}
				return nil
			})
			close(batches)
			return errors.Join(err, <-printed)
		},
	}
	s.register(cmd)
	cmd.Flags().DurationVar(&slower, "slower", 0, "only operations that take at least this long")
	return cmd
}

func operationOf(s *adminpb.Session, op *adminpb.WatchReply_Operation, users userNames) operationView {
	seconds := func(nanos int64) float64 { return time.Duration(max(nanos, 0)).Seconds() }
	v := operationView{
		Schema: "dfs.trace/v1", Time: time.Unix(0, op.BeganNanos), Client: clientText(s), User: users.of(op.Uid), Key: op.AccessKey, PID: op.Pid,
		Operation: op.Name, Path: string(op.Path), Exact: cli.Bytes(string(op.Path)), Bytes: op.Bytes, Result: "ok",
		Seconds: seconds(op.Nanos), InClient: seconds(op.Nanos - op.KernelNanos - op.LeaderNanos - op.ChunkNanos), AtLeader: seconds(op.LeaderNanos),
		AtChunks: seconds(op.ChunkNanos - op.DiskNanos), OnDisks: seconds(op.DiskNanos), InKernel: seconds(op.KernelNanos), Limited: seconds(op.LimitedNanos),
	}
	if op.Errno != 0 {
		v.Result = unix.ErrnoName(syscall.Errno(op.Errno))
	}
	return v
}

func (v operationView) print(out io.Writer, asJSON bool) error {
	if asJSON {
		line, err := json.Marshal(v)
		if err == nil {
			_, err = cli.Raw(out).Write(append(cli.JSON(line), '\n'))
		}
		return err
	}
	span := func(seconds float64) string {
		if seconds == 0 {
			return "-"
		}
		return text.Duration(time.Duration(seconds * 1e9))
	}
	bytes, by := "-", withKey(v.User, v.Key)
	if v.Bytes > 0 {
		bytes = text.Bytes(v.Bytes)
	}
	if v.PID != 0 {
		by += fmt.Sprint("/", v.PID)
	}
	_, err := fmt.Fprintf(out, traceLine, v.Time.Format("15:04:05.000"), cli.Printable(v.Operation), span(v.Seconds),
		span(v.InKernel), span(v.InClient), span(v.AtLeader), span(v.AtChunks), span(v.OnDisks),
		v.Result, bytes, cli.Printable(v.Client), cli.Printable(by), cli.Printable(v.Path))
	return err
}
