package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/syslog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/internal/cli"
	"dfs/internal/host/machine"
	"dfs/internal/host/mountinfo"
	"dfs/internal/mount/supervisor"
)

// readyFD names the variable with the descriptor on which the parent waits until the mount is ready.
const readyFD = "DFS_MOUNT_READY_FD"

// readyWord is what the child writes when it is mounted; anything else is why
// it could not.
const readyWord = "mounted\n"

// readyPipe is the pipe to the parent; nil when there is none.
func readyPipe() *os.File {
	fd, err := strconv.Atoi(os.Getenv(readyFD))
	if err != nil || fd < 3 {
		return nil
	}
	os.Unsetenv(readyFD) // helper programs must not inherit it
	unix.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), "ready")
}

// tokenEnv names the variable in which a process of the mount passes the token on. Other users see command lines.
const tokenEnv = "DFS_MOUNT_TOKEN"

// again returns a command that runs a program with the arguments of this process. No context ends it: it outlives this
// process, or gets its signals.
func again(exe string, opts *options) *exec.Cmd {
	cmd := exec.Command(exe)
	cmd.Args, cmd.Env = slices.Clone(os.Args), os.Environ()
	if opts.token != nil {
		cmd.Env = append(cmd.Env, tokenEnv+"="+opts.token.String())
		for i, arg := range cmd.Args {
			cmd.Args[i] = cli.CutTokens(arg)
		}
	}
	return cmd
}

// startBackground runs this program again as a daemon, and returns when it has
// mounted or failed.
func startBackground(ctx context.Context, opts *options) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot start in the background: %w; use -f", err)
	}
	point := mountinfo.Resolve(opts.mountpoint) // later a look at it would ask the mount
	child := again(exe, opts)
	child.Env = append(child.Env, readyFD+"=3")
	child.ExtraFiles = []*os.File{w}
	child.Stderr = os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := child.Start(); err != nil {
		w.Close()
		return fmt.Errorf("cannot start in the background: %w; use -f", err)
	}
	w.Close()
	// Ctrl-C while it waits for the cluster is for the child, too.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	release := context.AfterFunc(ctx, func() { _ = child.Process.Signal(syscall.SIGTERM) })
	defer release()
	text, err := io.ReadAll(r)
	switch {
	case err != nil:
		return err
	case string(text) == readyWord:
		if err := machine.OrderUnmount(ctx, point); err != nil {
			fmt.Fprintln(os.Stderr, "dfs-mount: a shutdown may unmount before the programs have ended:", err)
		}
		warnOfMissing(opts.notify, point)
		return child.Process.Release()
	case len(text) > 0:
		_ = child.Wait()
		return errors.New(strings.TrimSpace(string(text)))
	}
	return fmt.Errorf("the background process ended before it mounted: %w", child.Wait())
}

// warnOfMissing tells the terminal of the folders of notify that the new mount lacks. Its log does so too, but few read that.
func warnOfMissing(folders []string, mountpoint string) {
	for _, folder := range folders {
		path := filepath.Join("/", folder)
		if !strings.HasPrefix(path+"/", mountpoint+"/") {
			path = filepath.Join(mountpoint, path)
		}
		if st, err := os.Lstat(path); errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || err == nil && !st.IsDir() {
			fmt.Fprintf(os.Stderr, "dfs-mount: notify: %q is no folder, so it has no events until one is made. The option takes one path inside the mount, without symlinks\n", path)
		}
	}
}

// work serves as a worker. ready is the pipe to the process that started the mount; nil for one that
// takes it over, and in the foreground.
func work(ctx context.Context, opts *options, w *supervisor.Worker, ready *os.File) error {
	opts.mountpoint, opts.logFile, opts.pidFile, opts.diskCache = w.State.Mountpoint, w.State.LogFile, w.State.PidFile, w.State.DiskCache
	if opts.foreground {
		return serve(ctx, opts, w, os.Stderr, func() {})
	}
	log, keepStderr := backgroundLog()
	mounted := false
	err := serve(ctx, opts, w, log, func() {
		mounted = true
		if ready == nil {
			return
		}
		detachStdio(keepStderr)
		_, _ = io.WriteString(ready, readyWord)
		ready.Close()
	})
	if err != nil && !mounted && ready != nil {
		_, _ = io.WriteString(ready, err.Error())
		ready.Close()
		os.Exit(cli.Code(err)) // the first process prints it
	}
	return err
}

// backgroundLog is the log of a daemon without --log-file: stderr if that is a file, else syslog,
// else none.
func backgroundLog() (w io.Writer, keepStderr bool) {
	var st unix.Stat_t
	if unix.Fstat(2, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG {
		return os.Stderr, true
	}
	if log, err := syslog.New(syslog.LOG_DAEMON|syslog.LOG_INFO, "dfs-mount"); err == nil {
		return log, false
	}
	return io.Discard, false
}

// detachStdio closes the inherited terminal or pipe, whose reader would wait for ever otherwise.
func detachStdio(keepStderr bool) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer null.Close()
	for fd := range 3 {
		if fd == 2 && keepStderr {
			continue
		}
		_ = unix.Dup2(int(null.Fd()), fd)
	}
	_ = os.Chdir("/") // do not keep another file system busy
}
