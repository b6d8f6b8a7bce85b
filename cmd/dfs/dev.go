package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"dfs"
	chunkserver "dfs/chunk/server"
	"dfs/client"
	"dfs/cmd/dfs/internal/command"
	"dfs/fuse"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/daemon/enroll"
	"dfs/internal/host/loopback"
	"dfs/internal/host/machine"
	"dfs/internal/host/memshare"
	"dfs/internal/host/mountinfo"
	"dfs/meta"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/rpc"
)

// devOptions is the configuration of `dfs dev`.
type devOptions struct {
	dir       string
	mount     string
	masters   int
	chunks    int
	opTimeout time.Duration
	logLevel  string
	serve     *serveOptions // nil: this is `dfs dev`
}

func newDev(g *global) *cobra.Command {
	var o devOptions
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster and a mount in this process, to try dfs",
		Long: `Runs masters, chunk servers and, with --mount, a mount in one process. They use real
Raft and real replication over loopback, with all data in one folder. The next start on
the same folder finds the data again. The addresses of the masters are in DIR/masters,
the log is in DIR/log. If dfs-s3 is beside this program, it runs too, with its page for
buckets, and DIR/s3.env has a key.

Ctrl-C or SIGTERM ends the cluster. SIGUSR1 takes chunk-2 away, as if its machine had
failed, and the next SIGUSR1 brings it back.

Use this to try dfs, and to develop against it. All copies are on one machine, so the loss
of that machine loses the data.`,
		Example: `  dfs dev --dir /var/tmp/dfs --mount /mnt/dfs
  DFS_MASTERS=$(cat /var/tmp/dfs/masters) dfs status`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runDev(cmd, o) },
	}
	f := cmd.Flags()
	f.StringVar(&o.dir, "dir", "dfs-dev", "folder of the cluster's data")
	f.StringVar(&o.mount, "mount", "", "folder to mount the file system on; empty: no mount")
	f.IntVar(&o.masters, "masters", 3, "number of masters: 1, 3 or 5")
	cli.NumberOnly(f, "masters") // for all other commands, DFS_MASTERS has addresses
	f.IntVar(&o.chunks, "chunk-servers", 3, "number of chunk servers")
	f.DurationVar(&o.opTimeout, "op-timeout", time.Minute, "how long calls on the mount wait for the cluster")
	f.StringVar(&o.logLevel, "log-level", "info", "debug, info, warn or error")
	return cmd
}

// devMax is how many chunk servers one process may run.
const devMax = 16

func (o *devOptions) check() error {
	if o.masters != 1 && o.masters != 3 && o.masters != 5 {
		return cli.Usagef("--masters=%d: want 1, 3 or 5", o.masters)
	}
	if o.chunks < 1 || o.chunks > devMax {
		return cli.Usagef("--chunk-servers=%d: want 1 to %d", o.chunks, devMax)
	}
	if o.opTimeout <= 0 {
		return cli.Usagef("--op-timeout=%v: want more than 0, for example 60s", o.opTimeout)
	}
	if o.dir == "" {
		return cli.Usagef("--dir is empty: want a folder for the data")
	}
	if o.mount != "" {
		if covers, err := mountinfo.Covers(o.mount, o.dir); err == nil && covers {
			return cli.Usagef("--mount=%q would hide the cluster's own data in %q: mount elsewhere", o.mount, o.dir)
		}
	}
	return nil
}

// dev is a running cluster. Its parts end in the reverse order of their start.
type dev struct {
	o       devOptions
	logger  *slog.Logger
	masters []string
	chunks  []*chunkserver.Server // nil: taken away by SIGUSR1
	ends    []func() error

	mastersLeft  atomic.Int32
	abort        context.CancelCauseFunc // ends the command, also while it starts
	gatewayEnded <-chan struct{}
	browser      string // how to use the page for buckets; empty: there is none
	host         string // of the clients that end with this process, except for the mount
}

var errNoMaster = errors.New("no master is left")

// ownHost begins dev.host. The rest differs for each run.
const ownHost = "built-in#"

// isEarlierRun is for Config.Dead. The masters lock their folders, so no earlier run is alive.
func (d *dev) isEarlierRun(host string) bool {
	return strings.HasPrefix(host, ownHost) && host != d.host
}

func (d *dev) onEnd(fn func() error) { d.ends = append(d.ends, fn) }

func (d *dev) end() error {
	var all error
	for i := len(d.ends) - 1; i >= 0; i-- {
		all = errors.Join(all, d.ends[i]())
	}
	return all
}

// claimFolder makes the folder of all data, and keeps a second process out until it is closed.
func claimFolder(path string) (*os.File, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	dir, err := os.Open(path)
	// Where folders have no locks, those of the daemons still protect the data.
	if err == nil && errors.Is(syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		_ = dir.Close()
		return nil, fmt.Errorf("another dfs uses %s: stop it, or name another folder with --dir", path)
	}
	return dir, err
}

func runDev(cmd *cobra.Command, o devOptions) (err error) {
	if err := o.check(); err != nil {
		return err
	}
	dir, err := claimFolder(o.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	log, err := os.OpenFile(filepath.Join(o.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	var out io.Writer = log
	if o.serve != nil { // a container collects it there, and bounds it
		out = cmd.ErrOrStderr()
	}
	logger, err := cli.Logger(out, o.logLevel)
	if err != nil {
		return err
	}
	ctx, abort := context.WithCancelCause(cmd.Context())
	defer abort(nil)
	d := &dev{o: o, logger: logger, host: ownHost + rand.Text()[:6], abort: abort}
	defer func() {
		if cause := context.Cause(ctx); errors.Is(cause, errNoMaster) { // any other error follows from it
			err = cause
		}
		err = errors.Join(err, d.end())
	}()
	if err := d.startServers(ctx); err != nil {
		return err
	}
	if err := d.waitHealthy(ctx); err != nil {
		if ctx.Err() != nil { // a signal or the last master ended the wait
			fmt.Fprintln(cmd.ErrOrStderr(), "ending ...")
			return nil
		}
		return err
	}
	done, err := d.startMount(ctx)
	if err != nil {
		return err
	}
	s3, s3Err := d.startGateway(ctx, out)
	if s3Err != nil && o.serve != nil && ctx.Err() == nil {
		return s3Err
	}
	if s3 = ". " + s3 + " && aws s3 ls"; s3Err != nil { // the cluster is of use without it
		s3 = "none: " + s3Err.Error()
	}
	if ctx.Err() == nil {
		d.announce(cmd, s3)
	}
	toggle := make(chan os.Signal, 1)
	signal.Notify(toggle, syscall.SIGUSR1)
	defer signal.Stop(toggle)
	for {
		select {
		case <-toggle:
			if err := d.toggle(ctx); err != nil {
				return err
			}
		case <-ctx.Done():
			fmt.Fprintln(cmd.ErrOrStderr(), "ending ...")
			return nil
		case <-d.gatewayEnded:
			if d.gatewayEnded = nil; o.serve != nil && ctx.Err() == nil {
				return errors.New("dfs-s3 has ended")
			}
		case <-done:
			fmt.Fprintln(cmd.ErrOrStderr(), "unmounted, ending ...")
			return nil
		}
	}
}

// startServers starts masters, then chunk servers.
func (d *dev) startServers(ctx context.Context) error {
	if machine.Exists(filepath.Join(d.o.dir, "chunk-1", "chunks")) && !machine.Exists(filepath.Join(d.o.dir, "master-1")) {
		return fmt.Errorf("%s has data, but lacks its metadata in master-1: put that folder back, or run 'dfs meta restore FILE --dir %[1]s/master-1 --name master-1' with the newest *.backup in %[1]s/chunk-1/backups", d.o.dir)
	}
	if err := d.dropOldCertificates(); err != nil {
		return err
	}
	file := filepath.Join(d.o.dir, "masters")
	addrs, fresh, err := d.addresses(file)
	if err != nil {
		return err
	}
	d.mastersLeft.Store(int32(len(addrs)))
	for i, addr := range addrs {
		name := fmt.Sprintf("master-%d", i+1)
		cfg := metaserver.Config{
			Name: name, Dir: filepath.Join(d.o.dir, name), Listen: addr, GossipListen: "127.0.0.1:0", PageListen: "127.0.0.1:0",
			LeaseBound: memshare.New(0).Bound,
			Expected:   len(addrs), Version: cli.Version(), Logger: d.logger.With("node", name),
			Security: metaserver.SecurityRequired, ReadFile: os.ReadFile, Dead: d.isEarlierRun, OneServer: d.o.serve != nil && d.o.chunks == 1,
		}
		cfg.Mover = func(ctx context.Context, masters []string) (metaserver.Mover, error) {
			fs, err := client.Dial(ctx, client.Config{Masters: masters, Keys: enroll.OfMaster(cfg.Dir), Host: d.host, Mountpoint: meta.JobsMountpoint + name, Version: cfg.Version, Logger: cfg.Logger})
			return client.Packer{FS: fs}, err
		}
		if i > 0 {
			cfg.Join = addrs[:1]
		} else {
			cfg.Bootstrap, cfg.SnapshotEvery, cfg.FormatLevel, cfg.NoLegacy = fresh, dfs.DefaultSnapshotEvery, meta.Level, true
		}
		s, err := metaserver.Start(ctx, cfg)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		d.watchMaster(name, s)
	}
	d.masters = addrs
	if err := os.WriteFile(file, []byte(strings.Join(addrs, ",")+"\n"), 0o644); err != nil {
		return err
	}
	d.chunks = make([]*chunkserver.Server, d.o.chunks)
	d.onEnd(func() (all error) {
		for _, s := range d.chunks {
			if s != nil {
				all = errors.Join(all, s.Close())
			}
		}
		return all
	})
	for i := range d.chunks {
		if err := d.startChunk(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// watchMaster closes a master that must not go on, as its own process would. One whose folder was removed, for example,
// would acknowledge changes that no disk keeps.
func (d *dev) watchMaster(name string, s *metaserver.Server) {
	ending, closed := make(chan struct{}), make(chan error, 1)
	go func() {
		select {
		case <-ending:
			closed <- s.Close()
		case <-s.Done():
			d.logger.Error("a master has ended", "node", name, "err", s.Err())
			if d.mastersLeft.Add(-1) == 0 {
				d.abort(fmt.Errorf("%w: %s: %w", errNoMaster, name, s.Err()))
			}
			_ = s.Close() // its reason matters more
			close(closed)
		}
	}()
	d.onEnd(func() error {
		close(ending)
		return <-closed
	})
}

// dropOldCertificates has all parts enrol again with a master that was just restored. Its CA was lost with its folder.
func (d *dev) dropOldCertificates() error {
	if machine.Exists(filepath.Join(d.o.dir, "master-1", rpc.AdminFile)) {
		return nil
	}
	for _, pattern := range []string{"chunk-*/certificate.pem*", "s3/*-s3.pem*"} {
		names, _ := fs.Glob(os.DirFS(d.o.dir), pattern) // the patterns are valid
		for _, name := range names {
			if err := os.Remove(filepath.Join(d.o.dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *dev) startChunk(ctx context.Context, i int) (err error) {
	name := fmt.Sprintf("chunk-%d", i+1)
	d.chunks[i], err = chunkserver.Start(ctx, chunkserver.Config{
		Name: name, Dirs: []string{filepath.Join(d.o.dir, name)}, Listen: "127.0.0.1:0", GossipListen: "127.0.0.1:0",
		Masters: d.masters, Host: name, Version: cli.Version(), Logger: d.logger.With("node", name), ReadFile: os.ReadFile,
	})
	if err != nil {
		d.chunks[i] = nil
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// toggled is the chunk server that SIGUSR1 takes away and brings back.
const toggled = 1

func (d *dev) toggle(ctx context.Context) error {
	if toggled >= len(d.chunks) {
		return nil
	}
	s := d.chunks[toggled]
	if s == nil {
		return d.startChunk(ctx, toggled)
	}
	d.chunks[toggled] = nil
	return s.Close()
}

// addresses returns the addresses of an earlier run, because masters know each other by them. Without
// an earlier run (fresh) it returns free ones.
func (d *dev) addresses(file string) (addrs []string, fresh bool, err error) {
	b, err := os.ReadFile(file)
	if err == nil {
		if addrs = rpc.ParseMasters(string(b), input.MasterPort); len(addrs) == 0 {
			return nil, false, fmt.Errorf("%s names no master: restore it, or remove the folder %s to begin anew", file, d.o.dir)
		}
		return addrs, false, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return nil, false, err
	}
	addrs, err = loopback.Free(d.o.masters)
	return addrs, true, err
}

// healthyTimeout is how long a cluster on one machine may take until it is healthy.
const healthyTimeout = 2 * time.Minute

func (d *dev) waitHealthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, healthyTimeout)
	defer cancel()
	masters := (&global{command.Env{Timeout: healthyTimeout}}).Connect(d.masters)
	defer masters.Close()
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	var reply *adminpb.StatusReply
	for {
		err := masters.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			reply, err = adminpb.NewAdminClient(conn).Status(ctx, &adminpb.StatusRequest{WithoutSessions: true})
			return err
		})
		if err == nil && d.healthy(reply) {
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			if err == nil && len(reply.Reasons) > 0 {
				err = fmt.Errorf("%s: %s", reply.Reasons[0].Code, reply.Reasons[0].Message)
			}
			return fmt.Errorf("the cluster is not healthy: %w (log: %s)", errors.Join(err, context.Cause(ctx)), filepath.Join(d.o.dir, "log"))
		}
	}
}

// healthy reports whether all servers are up, and all masters vote. It accepts fewer servers than the
// default policy wants, if the user asked for so few.
func (d *dev) healthy(r *adminpb.StatusReply) bool {
	up, voters := 0, 0
	for _, m := range r.Masters {
		if m.Role != "learner" {
			voters++
		}
	}
	for _, s := range r.Servers {
		if s.State == "up" && s.Alive {
			up++
		}
	}
	return up >= d.o.chunks && voters >= len(d.masters) && (r.Health == "ok" || d.o.serve != nil || d.o.chunks < 3)
}

// startMount mounts the file system. The channel is closed when another program unmounts it.
func (d *dev) startMount(ctx context.Context) (<-chan struct{}, error) {
	if d.o.mount == "" {
		return nil, nil
	}
	if err := detachDead(d.o.mount); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.o.mount, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	fs, err := client.Dial(ctx, client.Config{Masters: d.masters, Host: host, Mountpoint: d.o.mount, OpTimeout: d.o.opTimeout, Logger: d.logger.With("node", "mount"),
		MetadataBound: memshare.New(memshare.MetadataLeast).Bound})
	if err != nil {
		return nil, err
	}
	d.onEnd(fs.Close)
	m, err := fuse.Mount(ctx, fuse.Config{
		FS: fs, Mountpoint: d.o.mount, Source: strings.Join(d.masters, ","), AllowOther: os.Geteuid() == 0, Logger: d.logger.With("node", "mount"),
	})
	if err != nil {
		return nil, err
	}
	d.onEnd(func() error {
		select {
		case <-m.Done():
			return nil
		default:
		}
		if err := m.Unmount(); err != nil {
			return errors.Join(err, m.Detach())
		}
		return nil
	})
	return m.Done(), nil
}

// detachDead removes the mount of a run that has crashed.
func detachDead(folder string) error {
	if err := syscall.Statfs(folder, &syscall.Statfs_t{}); !errors.Is(err, syscall.ENOTCONN) && !errors.Is(err, syscall.ECONNABORTED) {
		return nil
	}
	folder = filepath.Clean(folder)
	m, err := mountinfo.At(filepath.Join(mountinfo.Resolve(filepath.Dir(folder)), filepath.Base(folder)))
	if m == nil || m.Type != "fuse.dfs" {
		return cmp.Or(err, fmt.Errorf("%s leads to a dead mount: remove that with 'fusermount3 -uz'", folder))
	}
	return fuse.Detach(m.Point)
}

func (d *dev) announce(cmd *cobra.Command, s3 string) {
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "dfs is up: %s, %s, data in %s\n", command.Count(len(d.masters), "master"), command.Count(d.o.chunks, "chunk server"), d.o.dir)
	if d.o.mount != "" {
		fmt.Fprintf(out, "mounted on %s\n", d.o.mount)
	} else {
		fmt.Fprintf(out, "mount it: dfs-mount %s MOUNTPOINT\n", strings.Join(d.masters, ","))
	}
	fmt.Fprintf(out, "status:   dfs status --masters %s\n", strings.Join(d.masters, ","))
	fmt.Fprintf(out, "S3:       %s\n", s3)
	if d.browser != "" {
		fmt.Fprintf(out, "browser:  %s\n", d.browser)
	}
	fmt.Fprintln(out, "end it with Ctrl-C or SIGTERM; the data stays")
}
