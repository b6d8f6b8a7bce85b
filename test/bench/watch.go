package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/proto/metapb"
)

// watchBench measures the change feed. A cluster is a folder of scripts/bench: it has the daemons' files in c, and mounts beside that.
type watchBench struct {
	cluster, older string
	metrics        string
	files, rounds  int
	idle           time.Duration
	out            io.Writer
	folders        int // made so far
}

const watchedFolders = 100

func newWatch() *cobra.Command {
	var b watchBench
	cmd := &cobra.Command{
		Use:   "watch CLUSTER OLDER",
		Short: "Measure the change feed, for scripts/bench watch",
		Args:  cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			b.cluster, b.older, b.out = args[0], args[1], cmd.OutOrStdout()
			for _, part := range []func(context.Context) error{b.latency, b.creates, b.idlers} {
				if err := part(cmd.Context()); err != nil {
					return err
				}
			}
			return nil
		},
	}
	cmd.Flags().IntVar(&b.files, "files", 10000, "files of a round")
	cmd.Flags().IntVar(&b.rounds, "rounds", 3, "how often each case is measured")
	cmd.Flags().DurationVar(&b.idle, "idle", 40*time.Second, "how long the idle watchers are measured")
	cmd.Flags().StringVar(&b.metrics, "metrics", "", "shell command that prints the metrics of the mounts")
	return cmd
}

// watch follows a folder of the second mount as dfs watch does, until the folder is removed. The watch has begun when it returns.
func (b *watchBench) watch(folder string, kinds metapb.FeedEvent_Kind, got func(*metapb.FeedEvent)) error {
	fd, err := unix.Open(filepath.Join(b.cluster, "second", folder), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	request, answer := &metapb.ReadFeedRequest{Kinds: uint32(kinds)}, make([]byte, dfs.XattrMax)
	poll := func() error {
		question, _ := proto.Marshal(request) // it has only a text and a number
		n, err := unix.Fgetxattr(fd, dfs.XattrEvents+base64.RawURLEncoding.EncodeToString(question), answer)
		if err != nil {
			return err
		}
		reply := &metapb.ReadFeedReply{}
		err = proto.Unmarshal(answer[:n], reply)
		for _, e := range reply.Events {
			got(e)
		}
		request.After = reply.Cursor
		return errors.Join(err, dfs.Errno(reply.Errno).Err())
	}
	err = poll()
	go func(err error) { // it ends with the folder, or with the program
		defer unix.Close(fd)
		for err == nil || err == unix.EINTR {
			err = poll()
		}
	}(err)
	return err
}

// makeFolders makes a new folder with some numbered ones in it.
func (b *watchBench) makeFolders(cluster string, n int) (top string, err error) {
	b.folders++
	top = fmt.Sprint("watched-", b.folders)
	for i := 0; i < n && err == nil; i++ {
		err = os.MkdirAll(filepath.Join(cluster, "mnt", top, fmt.Sprint(i)), 0o755)
	}
	return top, err
}

func (b *watchBench) latency(ctx context.Context) error {
	const files = 300
	arrived := make(chan time.Time, files)
	top, err := b.makeFolders(b.cluster, 1)
	if err == nil {
		err = b.watch(top, metapb.FeedEvent_CLOSED, func(*metapb.FeedEvent) { arrived <- time.Now() })
	}
	var took []time.Duration
	for i := 0; i < files && err == nil; i++ {
		err = os.WriteFile(filepath.Join(b.cluster, "mnt", top, fmt.Sprint("f", i)), make([]byte, 4096), 0o644)
		closed := time.Now()
		select {
		case at := <-arrived:
			took = append(took, at.Sub(closed))
		case <-time.After(time.Minute):
			err = errors.Join(err, errors.New("no event after a minute"))
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if slices.Sort(took); err == nil {
		fmt.Fprintf(b.out, "from a close to the event on another mount: median %d ms, 99 %% within %d ms\n\n", took[files/2].Milliseconds(), took[files*99/100].Milliseconds())
	}
	return err
}

// daemonTimes returns the processor time of each daemon and mount of a cluster whose name fits a pattern.
func daemonTimes(cluster, pattern string) (times []time.Duration) {
	names, _ := filepath.Glob(filepath.Join(cluster, "c", pattern+".pid")) // the pattern is sound
	for _, name := range names {
		text, _ := os.ReadFile(name) // a process that has ended counts as idle
		pid, _, _ := strings.Cut(string(text), " ")
		times = append(times, processTime(pid))
	}
	return times
}

// processTime includes the children of the process, such as the worker of a mount.
func processTime(pid string) time.Duration {
	var t unix.Timespec
	if n, err := strconv.Atoi(pid); err == nil {
		_ = unix.ClockGettime(^int32(n)<<3|2, &t) // as clock_getcpuclockid(3)
	}
	sum := time.Duration(t.Nano())
	lists, _ := filepath.Glob("/proc/" + pid + "/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			sum += processTime(child)
		}
	}
	return sum
}

// metric sums a counter of the mounts.
func (b *watchBench) metric(ctx context.Context, name string) (sum float64, _ error) {
	text, err := exec.CommandContext(ctx, "sh", "-c", b.metrics).Output()
	for line := range strings.Lines(string(text)) {
		var n float64
		if _, err := fmt.Sscanf(line, name+" %g", &n); err == nil {
			sum += n
		}
	}
	return sum, err
}

// createCase is one way to measure creates, with its results by round.
type createCase struct {
	name, cluster string
	watchers      int

	rate, cpu []float64
	recalls   float64
}

// creates makes empty files in 100 folders. Each watcher has one of them, so each event is delivered once.
func (b *watchBench) creates(ctx context.Context) error {
	cases := []*createCase{{name: "without the feed", cluster: b.older}, {name: "no watcher", cluster: b.cluster}, {name: "100 watchers", cluster: b.cluster, watchers: watchedFolders}}
	for round := range b.rounds {
		for i := range cases {
			if err := b.createRound(ctx, cases[(i+round)%len(cases)]); err != nil {
				return err
			}
		}
	}
	fmt.Fprintln(b.out, "| creates | files/s | against the first | µs of all daemons for a file | against the first | recalls |\n|---|---:|---:|---:|---:|---:|")
	middle := func(list, base []float64) float64 { // of the rounds, or of their ratios
		list = slices.Clone(list)
		for i := range base {
			list[i] /= base[i]
		}
		slices.Sort(list)
		return (list[len(list)/2] + list[(len(list)-1)/2]) / 2
	}
	for _, c := range cases {
		fmt.Fprintf(b.out, "| %s | %.0f | %.2f | %.1f | %.2f | %.0f |\n", c.name, middle(c.rate, nil), middle(c.rate, cases[0].rate), middle(c.cpu, nil), middle(c.cpu, cases[0].cpu), c.recalls)
	}
	return nil
}

func (b *watchBench) createRound(ctx context.Context, c *createCase) error {
	top, err := b.makeFolders(c.cluster, watchedFolders)
	mount := filepath.Join(c.cluster, "mnt")
	var closed atomic.Int64
	for i := 0; i < c.watchers && err == nil; i++ {
		err = b.watch(filepath.Join(top, fmt.Sprint(i)), 0, func(e *metapb.FeedEvent) {
			if e.Kind == metapb.FeedEvent_CLOSED {
				closed.Add(1)
			}
		})
	}
	create := func(from, to int) {
		for i := from; i < to && err == nil; i++ {
			err = os.WriteFile(filepath.Join(mount, top, fmt.Sprint(i*watchedFolders/b.files%watchedFolders), fmt.Sprint("f", i)), nil, 0o644)
		}
	}
	// The second mount has leases from opening the folders. One file in each takes them back, and the pause lets the leader forget that.
	for i := 0; i < watchedFolders; i++ {
		n := b.files + (i*b.files+watchedFolders-1)/watchedFolders
		create(n, n+1)
	}
	time.Sleep(3 * time.Second)
	recalls, metricErr := b.metric(ctx, "dfs_client_recalls_total")
	cpu, began := total(daemonTimes(c.cluster, "*")), time.Now()
	create(0, b.files)
	if err == nil {
		_, err = unix.Getxattr(mount, dfs.XattrWriteBack, nil)
	}
	c.rate = append(c.rate, float64(b.files)/time.Since(began).Seconds())
	for c.watchers > 0 && closed.Load() < int64(b.files+watchedFolders) && err == nil {
		if time.Sleep(10 * time.Millisecond); time.Since(began) > 5*time.Minute {
			err = fmt.Errorf("the watchers have only %d of %d files", closed.Load(), b.files+watchedFolders)
		}
	}
	c.cpu = append(c.cpu, float64((total(daemonTimes(c.cluster, "*"))-cpu).Microseconds())/float64(b.files))
	after, afterErr := b.metric(ctx, "dfs_client_recalls_total")
	c.recalls += after - recalls
	if c.watchers > 0 && err == nil { // which ends them
		for i := range watchedFolders {
			err = errors.Join(err, os.RemoveAll(filepath.Join(mount, top, fmt.Sprint(i))))
		}
		time.Sleep(5 * time.Second) // the masters free the files
	}
	return errors.Join(err, metricErr, afterErr)
}

func total(times []time.Duration) (sum time.Duration) {
	for _, t := range times {
		sum += t
	}
	return sum
}

func (b *watchBench) idlers(context.Context) error {
	const watchers = 1000
	busiest := func() (share float64) {
		before := daemonTimes(b.cluster, "master-*")
		time.Sleep(b.idle)
		for i, t := range daemonTimes(b.cluster, "master-*") {
			share = max(share, 100*float64(t-before[i])/float64(b.idle))
		}
		return share
	}
	top, err := b.makeFolders(b.cluster, watchers)
	without := busiest()
	for i := 0; i < watchers && err == nil; i++ {
		err = b.watch(filepath.Join(top, fmt.Sprint(i)), 0, func(*metapb.FeedEvent) {})
	}
	if err == nil {
		time.Sleep(time.Second)
		fmt.Fprintf(b.out, "\nthe busiest master with %d idle watchers: %.1f %% of a core; without them %.1f %%\n", watchers, busiest(), without)
	}
	return err
}
