package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse"
	"dfs/internal/cli"
	"dfs/internal/clock"
	"dfs/internal/daemon/adminhttp"
	"dfs/internal/host/memshare"
	"dfs/internal/mount/supervisor"
)

// checkMountpoint reports why a folder cannot be a mountpoint, before any process starts.
func checkMountpoint(path string) error {
	st, err := os.Stat(path)
	if err == nil {
		// The kernel answers a stat from its cache even when the mount is dead; it
		// keeps nothing of a statfs.
		var ignored unix.Statfs_t
		if serr := unix.Statfs(path, &ignored); dead(serr) {
			err = serr
		}
	}
	switch {
	case dead(err):
		return fmt.Errorf("%s is a dead mount: the process that served it has ended. Remove it first with 'fusermount3 -uz %s' (as root: 'umount -l %s')",
			path, path, path)
	case err != nil:
		return fmt.Errorf("mountpoint: %w", err)
	case !st.IsDir():
		return fmt.Errorf("mountpoint %s is not a folder", path)
	}
	return nil
}

// dead reports whether the process that served a mount has ended.
func dead(err error) bool {
	return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// serve mounts, calls ready, and serves until the mount is gone or a signal arrives.
func serve(ctx context.Context, opts *options, w *supervisor.Worker, stderr io.Writer, ready func()) error {
	// A mount that is in use matters more than its log, metrics and pid file. So a takeover goes on without them.
	inUse := w.Device != nil
	logger, closeLog, err := openLog(opts, stderr)
	if err != nil {
		if !inUse {
			return err
		}
		logger, closeLog = newLogger(opts, stderr), func() {}
		logger.Error("the mount goes on without its log file", "err", err)
	}
	defer closeLog()
	limitMemory(opts)
	fuse.AddProcessors()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)

	fs, err := dial(ctx, opts, w, logger, signals)
	if inUse && client.IsRevoked(err) {
		return serveRevoked(ctx, opts, w, logger, signals)
	} else if err != nil {
		return err
	}
	closed := false
	defer func() {
		if !closed {
			_ = fs.Close()
		}
	}()
	root, err := resolve(ctx, fs, opts, w)
	if err != nil {
		return err
	}
	fs.ServeOnly(root)
	registry := adminhttp.NewRegistry()
	registry.MustRegister(clientMetrics{fs})
	if opts.adminListen != "" {
		// A mount that serves is healthy. `dfs status` reports the health of the cluster.
		srv, err := adminhttp.Serve(adminhttp.Config{
			Addr: opts.adminListen, Registry: registry, Health: func() error { return nil }, Ring: ownKeys(fs), Guard: guard{fs}, Open: opts.adminOpen,
		})
		switch {
		case err == nil:
			defer srv.Close()
			logger.Info("admin", "address", srv.Addr())
		case inUse:
			logger.Error("the mount goes on without its metrics", "err", err)
		default:
			return err
		}
	}
	cfg := mountConfig(opts, w, fs, root, logger, registry)
	alone := make(chan struct{})
	go func() { // ends with the supervisor
		w.Listen()
		close(alone)
	}()
	if cfg.Device == nil {
		if cfg.Device, err = fuse.Connect(cfg); err != nil {
			return err
		}
		if err := w.Mounted(cfg.Device); err != nil {
			return err
		}
	}
	mount, err := fuse.Mount(ctx, cfg)
	if err != nil {
		return err
	}
	goesOn := false // in the next process, which writes the pid file again
	if opts.pidFile != "" {
		if err := writePid(opts.pidFile); err != nil && inUse {
			logger.Error("the mount goes on without its pid file", "err", err)
		} else if err != nil {
			_ = mount.Detach()
			return fmt.Errorf("pid file: %w", err)
		}
		defer func() {
			if !goesOn {
				_ = os.Remove(opts.pidFile)
			}
		}()
	}
	logger.Info("mounted", "mountpoint", opts.mountpoint, "path", opts.path)
	ready()
	if err := w.Ready(); err != nil {
		logger.Warn("the supervisor does not answer: if this process dies, the mount ends", "err", err)
	}
	if goesOn = untilUnmounted(mount, fs, opts, logger, signals, alone); goesOn {
		closed = true
		return replace(ctx, mount, logger)
	}
	closed = true
	if err := fs.Close(); err != nil {
		// In the background no terminal shows what main prints.
		logger.Error("unmounted, but some written bytes could not reach the servers and are lost", "mountpoint", opts.mountpoint, "err", err)
		return fmt.Errorf("some written bytes could not reach the servers and are lost: %w", err)
	}
	return nil
}

// writePid never leaves the file empty during a takeover. It cannot rename, because the user may own only the file.
func writePid(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	n, err := f.WriteString(strconv.Itoa(os.Getpid()) + "\n")
	_ = f.Truncate(int64(n)) // it may be a pipe or /dev/null
	return errors.Join(err, f.Close())
}

// mountConfig says how the file system is mounted, with what the supervisor keeps for this process.
func mountConfig(opts *options, w *supervisor.Worker, fs *client.FS, root dfs.Ino, logger *slog.Logger, registry *prometheus.Registry) fuse.Config {
	cfg := fuse.Config{
		FS:         fs,
		Root:       root,
		Mountpoint: opts.mountpoint,
		Source:     opts.source,
		ReadOnly:   opts.readOnly,
		Restrict:   opts.restrictions(),
		AllowOther: opts.allowOther,
		IDMap:      opts.idmap,
		Options:    opts.kernel,
		ReadAhead:  int64(opts.readAhead),
		Debug:      opts.debug,
		Logger:     logger,
		Registerer: registry,

		StrictClose: opts.strictClose,
		Replay:      opts.notify,
	}
	w.Attach(&cfg)
	return cfg
}

// untilUnmounted returns when the mount is gone, or when it has to go on in another process: SIGHUP asks for that. alone is
// closed when the supervisor has ended.
func untilUnmounted(mount *fuse.Server, fs *client.FS, opts *options, logger *slog.Logger, signals <-chan os.Signal, alone <-chan struct{}) (goesOn bool) {
	for {
		select {
		case <-mount.Done():
			logger.Info("unmounted", "mountpoint", opts.mountpoint)
			return false
		case s := <-signals:
			if s == syscall.SIGHUP && alone != nil {
				return true
			} else if s == syscall.SIGHUP {
				logger.Error("no other program can take over without the supervisor: to upgrade, unmount and mount again")
				continue
			}
			logger.Info("received a signal, unmounting", "signal", s.String())
			unmount(mount, fs, opts, logger, signals)
			return false
		case <-alone:
			if opts.foreground {
				logger.Error("the supervisor has ended: unmounting")
				unmount(mount, fs, opts, logger, signals)
				return false
			}
			logger.Error("the supervisor has ended: the mount works, but if this process dies too, the mount ends")
			alone = nil
		}
	}
}

// replace writes everything back and leaves the mount to another process.
func replace(ctx context.Context, mount *fuse.Server, logger *slog.Logger) error {
	if err := mount.Yield(ctx); err != nil {
		logger.Warn("some written bytes have not reached the servers: the next process writes them, or reports their loss to fsync and close", "err", err)
	}
	return errReplace
}

// noWait is how long --no-wait looks for the masters.
const noWait = 3 * time.Second

// dial connects to the cluster, and waits until it answers. A signal ends the wait.
func dial(ctx context.Context, opts *options, w *supervisor.Worker, logger *slog.Logger, signals <-chan os.Signal) (*client.FS, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	defer close(done)
	go func() { // ends with dial
		select {
		case <-signals:
			cancel()
		case <-done:
		}
	}()
	var vacancy sync.WaitGroup
	defer func() { cancel(); vacancy.Wait() }()
	vacancy.Go(func() {
		if err := w.Takeover.BoundCalls(ctx, w.Device, opts.opTimeout); err != nil {
			logger.Warn("calls wait without a bound until the masters answer", "err", err)
		}
	})
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	cfg := client.Config{
		Masters:       opts.masters,
		Host:          host,
		Mountpoint:    opts.mountpoint,
		Version:       cli.Version(),
		Restrict:      opts.restrictions(),
		OpTimeout:     opts.opTimeout,
		DirtyBytes:    int64(opts.dirty),
		CacheBytes:    int64(opts.cache),
		MetadataBytes: int64(opts.metadata),
		MetadataBound: memshare.New(memshare.MetadataLeast).Bound,
		Clock:         clock.Cheap(),
		Logger:        logger,
		OnSession:     w.Takeover.Session,
		OnPending:     w.Takeover.Pending,
		Atime:         opts.atime,
		NoDirAtime:    opts.noDirAtime,
		NoShortNames:  !opts.shortNames,
		Keys:          readKeys(w),
		Token:         opts.token,

		DiskCache:      opts.diskCache,
		DiskCacheBytes: int64(opts.diskBytes),
	}
	if cfg.Journal, err = w.Takeover.JournalFor(cfg.DirtyBytes); err != nil {
		if !w.Takeover.Mounted() {
			return nil, fmt.Errorf("no memory for the journal, which keeps writes and locks if this process dies: raise 'ulimit -f' and 'ulimit -v': %w", err)
		}
		// An older version has made this mount without one. To refuse would take it from its programs.
		logger.Warn("the mount has no journal, so unsynced writes and locks end with this process: mount again, without limits on file size and address space", "err", err)
	}
	var mounted atomic.Pointer[client.FS]
	keep := func() {
		if fs := mounted.Load(); fs != nil {
			if err := keepKeys(w, fs); err != nil {
				logger.Warn("the certificate cannot be kept: if this process dies, the next one needs a master", "err", err)
			}
		}
	}
	cfg.OnKeys = keep
	for warned := false; ; warned = true {
		bound := opts.opTimeout
		if opts.noWait {
			bound = min(bound, noWait)
		} else if !warned {
			bound = min(bound, noWait) // then a message says why this waits
		}
		try, stop := context.WithTimeout(ctx, bound)
		fs, err := client.Dial(try, cfg)
		stop()
		switch {
		case err == nil:
			mounted.Store(fs)
			keep()
			return fs, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("masters %s: interrupted while waiting for them", opts.source)
		case opts.noWait && w.Device == nil || !errors.Is(err, context.DeadlineExceeded):
			return nil, fmt.Errorf("masters %s: %w", opts.source, err)
		}
		if !warned {
			const text = "waiting for the masters (Ctrl-C ends this, --no-wait fails instead)"
			logger.Warn(text, "masters", opts.source, "err", err)
			if !opts.foreground && w.Device == nil {
				fmt.Fprintf(os.Stderr, "dfs-mount: %s (%s)\n", text, opts.source)
			}
		}
	}
}

// resolve finds the folder that is to be the mount's root.
func resolve(ctx context.Context, fs *client.FS, opts *options, w *supervisor.Worker) (dfs.Ino, error) {
	if w.Takeover.Mounted() {
		return w.Takeover.Root(), nil
	}
	stat := fs.Stat
	if opts.at != "" {
		var failed *os.PathError
		if _, err := fs.InSnapshot(ctx, opts.at, opts.path); errors.Is(err, dfs.ENOENT) && errors.As(err, &failed) && failed.Op == "find snapshot" {
			return 0, fmt.Errorf("at=%s: no snapshot has this name or is as old as this time: see 'dfs snapshot list'", opts.at)
		}
		stat = func(ctx context.Context, path string) (dfs.Attr, error) { return fs.InSnapshot(ctx, opts.at, path) }
	} else if opts.path == "/" {
		return fs.Root(), nil
	}
	attr, err := stat(ctx, opts.path)
	if err != nil {
		return 0, fmt.Errorf("path=%s: %w", opts.path, err)
	}
	if !attr.IsDir() {
		return 0, fmt.Errorf("path=%s: is not a folder", opts.path)
	}
	return attr.Ino, nil
}

// sameSignal is how long a second signal counts as the first one. systemd and terminals signal both
// processes of the mount, and the supervisor passes its signal on.
const sameSignal = time.Second

// unmount writes everything back and unmounts. It takes at most --op-timeout, and a second signal
// ends it at once.
func unmount(mount *fuse.Server, fs *client.FS, opts *options, logger *slog.Logger, signals <-chan os.Signal) {
	ctx, cancel := context.WithTimeout(context.Background(), opts.opTimeout)
	defer cancel()
	first := time.Now()
	go func() { // ends with unmount
		for ctx.Err() == nil {
			select {
			case <-signals:
				if time.Since(first) > sameSignal {
					cancel()
				}
			case <-ctx.Done():
			}
		}
	}()
	if err := fs.WriteBack(ctx); err != nil {
		logger.Warn("some written bytes have not reached the servers yet", "err", err)
	}
	err := mount.Unmount()
	if err == nil {
		return
	}
	if errors.Is(err, fuse.ErrBusy) {
		logger.Warn("the mount is in use: it is gone from its folder, and ends when programs have closed their files or the time is over; a second signal ends it at once",
			"mountpoint", opts.mountpoint, "bound", opts.opTimeout)
	} else {
		logger.Error("unmount failed: detaching the mount instead", "err", err)
	}
	if err := mount.Detach(); err != nil {
		logger.Error("the mount could not be detached: remove it by hand", "err", err, "command", "fusermount3 -uz "+opts.mountpoint)
		return
	}
	select {
	case <-mount.Done():
	case <-ctx.Done():
		logger.Warn("the mount ends although programs still have files open", "mountpoint", opts.mountpoint)
	}
}

// openLog makes the logger; closeLog closes its file.
func openLog(opts *options, stderr io.Writer) (logger *slog.Logger, closeLog func(), err error) {
	out, closeLog := stderr, func() {}
	if opts.logFile != "" {
		f, err := os.OpenFile(filepath.Clean(opts.logFile), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return nil, nil, fmt.Errorf("log file: %w", err)
		}
		out, closeLog = f, func() { _ = f.Close() }
	}
	return newLogger(opts, out), closeLog, nil
}

func newLogger(opts *options, out io.Writer) *slog.Logger {
	level := opts.logLevel
	if opts.debug {
		level = min(level, slog.LevelDebug)
	}
	return slog.New(slog.NewTextHandler(cli.LogWriter(out), &slog.HandlerOptions{Level: level}))
}
