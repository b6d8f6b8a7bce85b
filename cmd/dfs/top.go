package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/cli/text"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// topView is the schema of `dfs top -o json`, for one screen.
type topView struct {
	Schema  string   `json:"schema"` // dfs.top/v1
	By      string   `json:"by"`     // client, folder, user, file
	Seconds float64  `json:"seconds"`
	Rows    []topRow `json:"rows"`
}

// topRow is the work in those seconds.
type topRow struct {
	Name       string  `json:"name"`
	Exact      []byte  `json:"name_bytes,omitempty"` // when it is not UTF-8
	Operations uint64  `json:"operations"`
	Busy       float64 `json:"busy_seconds"` // the time of all operations
	Read       uint64  `json:"read_bytes"`
	Written    uint64  `json:"written_bytes"`
	Recalls    uint64  `json:"recalls"`
	Fetched    uint64  `json:"fetched_bytes"` // from chunk servers
	FromDisk   uint64  `json:"disk_cache_bytes"`
	Limited    float64 `json:"limited_seconds"` // of busy_seconds: waits for rate limits
}

// Times of dfs top.
const (
	topEvery = 2 * time.Second
	topFirst = 1500 * time.Millisecond // until clients have heard that they are watched, and have something to report
)

// top adds reports up for the next screen.
type top struct {
	by, order string
	most      int
	users     userNames

	mu    sync.Mutex
	since time.Time
	rows  map[string]*topRow
}

func newTop(g *global) *cobra.Command {
	var s subject
	t := &top{users: userNames{}, rows: map[string]*topRow{}}
	cmd := &cobra.Command{
		Use:   "top [PATH | CLIENT]",
		Short: "Show which clients, folders, users or files keep the cluster busy",
		Long: `Shows the work that programs give to all mounts, or to one client, or below a path.
CLIENT is a host, HOST:MOUNTPOINT or a session of 'dfs clients list', or a claim or a pod of
'dfs volumes list'.

BUSY is the time of all operations: 200 % means that two wait all the time. RECALLS are leases
that a client had to return. Many of them on one file mean that machines take turns on it.
FETCHED comes from chunk servers, DISK-CACHE from the disk cache, and the rest of READ from memory.
LIMITED is the part of BUSY in which calls wait for a limit of 'dfs rate'.
What the kernel answers from its cache does not count. --by user also names the keys of S3.

With --for, one table has the whole time. Otherwise a new one comes every 2 s.`,
		Example: `  dfs top
  dfs top --by folder web-1
  dfs top --by file --sort recalls /mnt/dfs/site --for 10s`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if t.by, err = input.Word(t.by, "client", "folder", "user", "file"); err != nil {
				return cli.Usagef("--by: %w", err)
			}
			if t.order, err = input.Word(t.order, "busy", "operations", "read", "written", "recalls", "limited"); err != nil {
				return cli.Usagef("--sort: %w", err)
			}
			req, err := s.request(cmd.Context(), g, args)
			if err != nil {
				return err
			}
			return t.run(cmd, g, s.span, req)
		},
	}
	s.register(cmd)
	cmd.Flags().StringVar(&t.by, "by", "client", "client, folder, user or file")
	cmd.Flags().StringVar(&t.order, "sort", "busy", "busy, operations, read, written, recalls or limited")
	cmd.Flags().IntVar(&t.most, "rows", 20, "how many rows to show; 0: all")
	return cmd
}

func (t *top) run(cmd *cobra.Command, g *global, span time.Duration, req *adminpb.WatchRequest) error {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	var screens sync.WaitGroup
	var shown error
	begin := sync.OnceFunc(func() {
		screens.Go(func() {
			defer cancel()
			shown = t.show(ctx, cmd, g, span)
		})
	})
	err := g.watchActivity(ctx, req, func(r *adminpb.WatchReply) error {
		begin()
		t.add(r)
		return nil
	})
	cancel()
	screens.Wait()
	return cmp.Or(err, shown)
}

// show prints screens until ctx ends, or one screen for a span.
func (t *top) show(ctx context.Context, cmd *cobra.Command, g *global, span time.Duration) error {
	wait.For(ctx, topFirst)
	t.take()
	for wait.For(ctx, cmp.Or(span, topEvery)) {
		v := t.take()
		err := g.Emit(cmd, v, v.table(), func(w io.Writer) {
			if span == 0 && command.IsTerminal(os.Stdout) {
				fmt.Fprint(cli.Raw(w), clearScreen)
			}
			v.table().Print(w, true)
			if len(v.Rows) == 0 {
				fmt.Fprintln(w, "no mount has had work")
			}
			if span == 0 {
				fmt.Fprintln(w)
			}
		})
		if err != nil || span > 0 {
			return err
		}
	}
	return nil
}

// topRowsMax bounds the rows of a long span.
const topRowsMax = 1 << 18

func (t *top) add(r *adminpb.WatchReply) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, row := range r.Rows {
		name := claimText(r.Session)
		switch {
		case t.by == "user":
			name = withKey(t.users.of(row.Uid), row.AccessKey)
		case t.by == "folder":
			name = string(row.Folder)
		case t.by == "file" && len(row.Path) == 0 && len(row.Folder) > 0:
			name = "(more files in " + string(row.Folder) + ")"
		case t.by == "file":
			name = string(row.Path)
		}
		if name == "" || t.rows[name] == nil && len(t.rows) >= topRowsMax {
			name = "(the rest)"
		}
		if t.rows[name] == nil {
			t.rows[name] = &topRow{Name: name, Exact: cli.Bytes(name)}
		}
		sum, w := t.rows[name], row.Work
		sum.Operations += w.GetOperations()
		sum.Busy += time.Duration(w.GetNanos()).Seconds()
		sum.Read += w.GetRead()
		sum.Written += w.GetWritten()
		sum.Recalls += w.GetRecalls()
		sum.Fetched += w.GetFetched()
		sum.FromDisk += w.GetFromDisk()
		sum.Limited += time.Duration(w.GetLimitedNanos()).Seconds()
	}
}

// withKey adds the name of an access key of S3 to that of its user.
func withKey(user, key string) string {
	if key == "" {
		return user
	}
	return user + " (key " + key + ")"
}

// take returns the work since the last screen.
func (t *top) take() topView {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := topView{Schema: "dfs.top/v1", By: t.by, Seconds: time.Since(t.since).Seconds(), Rows: []topRow{}}
	for _, name := range slices.Sorted(maps.Keys(t.rows)) {
		v.Rows = append(v.Rows, *t.rows[name])
	}
	slices.SortStableFunc(v.Rows, func(a, b topRow) int { return cmp.Compare(b.weight(t.order), a.weight(t.order)) })
	if t.most > 0 {
		v.Rows = v.Rows[:min(len(v.Rows), t.most)]
	}
	t.since = time.Now()
	clear(t.rows)
	return v
}

func (r topRow) weight(order string) float64 {
	switch order {
	case "operations":
		return float64(r.Operations)
	case "read":
		return float64(r.Read)
	case "written":
		return float64(r.Written)
	case "recalls":
		return float64(r.Recalls)
	case "limited":
		return r.Limited
	}
	return r.Busy
}

func (v topView) table() command.Table {
	t := command.Table{Columns: []string{strings.ToUpper(v.By), "BUSY", "OPERATIONS/S", "LATENCY", "READ/S", "WRITTEN/S", "RECALLS/S", "FETCHED/S", "DISK-CACHE/S", "LIMITED"}}
	each := func(n uint64) float64 { return float64(n) / v.Seconds }
	for _, r := range v.Rows {
		latency := "-"
		if r.Operations > 0 {
			latency = text.Duration(time.Duration(r.Busy / float64(r.Operations) * 1e9))
		}
		t.Rows = append(t.Rows, []string{
			r.Name, text.Number(100*r.Busy/v.Seconds) + " %", text.Number(each(r.Operations)), latency,
			text.Bytes(uint64(each(r.Read))), text.Bytes(uint64(each(r.Written))), text.Number(each(r.Recalls)),
			text.Bytes(uint64(each(r.Fetched))), text.Bytes(uint64(each(r.FromDisk))), text.Number(100*r.Limited/v.Seconds) + " %",
		})
	}
	return t
}
