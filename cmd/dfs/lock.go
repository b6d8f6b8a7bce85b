package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/client"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

// locksView is the schema of `dfs lock list -o json`.
type locksView struct {
	Schema string     `json:"schema"` // dfs.locks/v1
	Locks  []lockView `json:"locks"`
}

type lockView struct {
	Name       string  `json:"name,omitempty"`       // of dfs lock run
	NameBytes  []byte  `json:"name_bytes,omitempty"` // when it is not UTF-8
	Token      uint64  `json:"token,omitempty"`      // of dfs lock run
	Ino        uint64  `json:"ino,omitempty"`        // of a file
	Kind       string  `json:"kind"`                 // name, flock, fcntl
	Type       string  `json:"type"`                 // shared, exclusive
	Start      uint64  `json:"start"`
	Length     *uint64 `json:"length"` // null: to the end of the file
	PID        uint32  `json:"pid,omitempty"`
	Session    string  `json:"session"`
	Host       string  `json:"host"`
	Mountpoint string  `json:"mountpoint,omitempty"`
}

func newLock(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "lock",
		Short: "Lock a name for a command, and list all locks",
		Long: `Programs on all mounts lock files with flock(2) and fcntl(2), as on one machine.
"dfs lock run" locks a name, without a file or a mount.`,
	}, newLockRun(g), newLockList(g))
}

func newLockList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the locks that are held",
		Long: `Lists the locks that the masters know of. If only one mount uses a file, that mount may
keep the file's locks to itself. They are not in this list.`,
		Example: "  dfs lock list -o wide",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			view := locksView{Schema: "dfs.locks/v1", Locks: []lockView{}}
			t := command.Table{Columns: []string{"WHAT", "KIND", "TYPE", "BYTES", "HOST", "PID", "TOKEN", "SESSION", "MOUNTPOINT"}, Narrow: 7}
			for after, more := uint64(0), true; more; {
				reply, err := command.Call(cmd.Context(), g.Admin, "", adminpb.AdminClient.Locks, &adminpb.LocksRequest{After: after})
				if err != nil {
					return err
				}
				for _, l := range reply.Locks {
					v := newLockView(l)
					view.Locks = append(view.Locks, v)
					t.Rows = append(t.Rows, v.row())
					after = l.Ino
				}
				more = reply.More
			}
			return g.Emit(cmd, view, t, nil)
		},
	}
}

func newLockView(l *adminpb.Lock) lockView {
	v := lockView{
		Name: l.Name, Token: l.Token, Start: l.Start, PID: l.Pid, Session: dfs.SessionID(l.Session).String(), Host: l.Host, Mountpoint: l.Mountpoint,
		Kind: map[dfs.LockKind]string{dfs.LockFile: "flock", dfs.LockBytes: "fcntl", dfs.LockName: "name"}[dfs.LockKind(l.Kind)], Type: "shared",
	}
	if len(l.NameBytes) > 0 {
		v.Name, v.NameBytes = string(l.NameBytes), l.NameBytes
	}
	if dfs.LockType(l.Type) == dfs.LockAlone {
		v.Type = "exclusive"
	}
	if l.Name == "" {
		v.Ino = l.Ino
	}
	if l.End < dfs.LockEnd {
		n := l.End - l.Start + 1
		v.Length = &n
	}
	return v
}

func (v lockView) row() []string {
	what, bytes, token := v.Name, "all", ""
	if what == "" {
		what = fmt.Sprintf("inode %d", v.Ino)
	}
	if v.Length != nil {
		bytes = fmt.Sprintf("%d-%d", v.Start, v.Start+*v.Length-1)
	} else if v.Start > 0 {
		bytes = fmt.Sprintf("%d-", v.Start)
	}
	if v.Token > 0 {
		token = strconv.FormatUint(v.Token, 10)
	}
	return []string{what, v.Kind, v.Type, bytes, v.Host, strconv.FormatUint(uint64(v.PID), 10), token, v.Session, v.Mountpoint}
}

// lockRun has the flags of `dfs lock run`.
type lockRun struct {
	shared, noWait bool
	wait           time.Duration
}

func newLockRun(g *global) *cobra.Command {
	var o lockRun
	cmd := &cobra.Command{
		Use:   "run NAME -- COMMAND [ARGUMENT...]",
		Short: "Run a command while holding a lock on a name",
		Long: `Runs COMMAND while no other "dfs lock run" with the same NAME runs one, on any machine.
The lock ends with the command. If this machine dies, it ends some time later.

The environment of the command has DFS_LOCK_NAME and DFS_LOCK_TOKEN. The token is a
fencing token: a number that grows with each lock. A service that remembers the greatest
token can refuse a late command, whose lock has gone to another one. If the lock is lost,
the command gets SIGTERM.

Exit codes: that of the command; 4 the lock was not free in time; 127 no such command.`,
		Example: `  dfs lock run nightly-backup -- /usr/local/bin/backup
  dfs lock run --no-wait reindex -- make index
  dfs lock run --shared schema -- ./reader`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
				return errors.New("want a name, then -- and a command")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch name := args[0]; {
			case name == "" || len(name) > dfs.NameMax || strings.ContainsRune(name, 0):
				return cli.Usagef("name of %d bytes: want 1 to %d", len(name), dfs.NameMax)
			case o.wait < 0:
				return cli.Usagef("--wait=%v: want a time of 0 or more", o.wait)
			case o.wait > 0 && o.noWait:
				return cli.Usagef("--wait and --no-wait: want one of them")
			}
			return o.run(cmd, g, args[0], args[1:])
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.shared, "shared", false, "share the lock with other commands that use --shared")
	f.BoolVar(&o.noWait, "no-wait", false, "fail at once if the lock is taken")
	f.DurationVar(&o.wait, "wait", 0, "fail if the lock is not free within this time; 0: wait for ever")
	return cmd
}

// noCommand is the exit code for a command that does not exist, as in a shell, env(1) and timeout(1).
const noCommand = 127

// lockEndGrace is how long a command may run after SIGTERM.
const lockEndGrace = 10 * time.Second

func (o *lockRun) run(cmd *cobra.Command, g *global, name string, command []string) (err error) {
	path, err := exec.LookPath(command[0])
	if err != nil {
		return &cli.ExitCode{Code: noCommand, Err: err}
	}
	addrs, err := g.Addresses(cmd.Context(), "")
	if err != nil {
		return err
	}
	host, _ := os.Hostname()
	fs, err := g.Dial(cmd.Context(), client.Config{Masters: addrs, Host: host, Version: cli.Version(), OpTimeout: g.Timeout})
	if err != nil {
		return err
	}
	defer fs.Close() // the lock ends with the session, even if Unlock fails
	lock, err := o.take(cmd.Context(), fs, name)
	if err != nil {
		return err
	}
	c := exec.CommandContext(cmd.Context(), path, command[1:]...)
	c.Args[0] = command[0]
	c.Stdin, c.Stdout, c.Stderr = os.Stdin, os.Stdout, os.Stderr
	c.Env = append(os.Environ(), "DFS_LOCK_NAME="+name, "DFS_LOCK_TOKEN="+strconv.FormatUint(lock.Token, 10))
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
	c.WaitDelay = lockEndGrace
	if err := c.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	lost := make(chan bool, 1)
	go func() {
		select {
		case <-ended:
			lost <- false
		case <-lock.Lost():
			lost <- true
			fmt.Fprintf(cmd.ErrOrStderr(), "dfs: the lock on %q is lost: this machine could not reach the masters for too long; the command gets SIGTERM\n", name)
			_ = c.Process.Signal(syscall.SIGTERM)
			select {
			case <-ended:
			case <-time.After(lockEndGrace):
				_ = c.Process.Kill()
			}
		}
	}()
	err = c.Wait()
	close(ended)
	if <-lost {
		return fmt.Errorf("the lock on %q was lost while the command ran", name)
	}
	if uerr := lock.Unlock(context.WithoutCancel(cmd.Context())); uerr != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "dfs: the lock on %q could not be released, and ends some time after this command: %v\n", name, uerr)
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		code := exit.ExitCode()
		if ws, ok := exit.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
			code = 128 + int(ws.Signal())
		}
		return &cli.ExitCode{Code: code}
	}
	return err
}

// take waits for the lock, as long as the flags allow.
func (o *lockRun) take(ctx context.Context, fs *client.FS, name string) (*client.NameLock, error) {
	typ := dfs.LockAlone
	if o.shared {
		typ = dfs.LockShared
	}
	bounded := ctx
	if o.wait > 0 {
		var cancel context.CancelFunc
		bounded, cancel = context.WithTimeout(ctx, o.wait)
		defer cancel()
	}
	lock, err := fs.LockName(bounded, name, typ, !o.noWait)
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("interrupted while waiting for the lock on %q", name)
	}
	if errors.Is(err, dfs.EAGAIN) || o.wait > 0 && errors.Is(err, context.DeadlineExceeded) {
		return nil, &cli.ExitCode{Code: cli.ExitTimeout, Err: fmt.Errorf("the lock on %q is taken: 'dfs lock list' shows by which machine", name)}
	}
	return lock, err
}
