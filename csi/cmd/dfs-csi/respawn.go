package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dfs/internal/wait"
)

const (
	respawnPause = 200 * time.Millisecond
	startedAfter = 5 * time.Second // an earlier failure is left to the kubelet, which shows it
)

// respawnCommand keeps a plugin's absence short. The kubelet waits up to five minutes before it starts a container again,
// and the masters keep the locks of a dead plugin for seconds.
func respawnCommand() *cobra.Command {
	var cmd *cobra.Command
	cmd = daemon("respawn -- COMMAND...", "Run a command, and run it again at once when it crashes", func(ctx context.Context, logger *slog.Logger) error {
		// The kubelet gives this score only to a class that preempts. Each pod with a volume depends on the plugin.
		if err := os.WriteFile("/proc/self/oom_score_adj", []byte("-997"), 0); err != nil {
			logger.Info("the kernel may end the plugin before other pods when memory is short", "err", err)
		}
		return respawn(ctx, logger, cmd.Flags().Args())
	})
	cmd.Args = cobra.MinimumNArgs(1)
	return cmd
}

func respawn(ctx context.Context, logger *slog.Logger, args []string) error {
	runtime.LockOSThread() // the child gets Pdeathsig when this thread ends
	defer runtime.UnlockOSThread()
	for {
		child, began := exec.CommandContext(ctx, args[0], args[1:]...), time.Now()
		child.Stdout, child.Stderr, child.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
		child.Cancel = func() error { return child.Process.Signal(syscall.SIGTERM) }
		err := child.Run()
		state := child.ProcessState
		if state != nil && state.Success() {
			return nil
		}
		if state == nil || state.Exited() && time.Since(began) < startedAfter || !wait.For(ctx, respawnPause) {
			return err
		}
		logger.Error("the plugin has crashed; starting it again", "err", err)
	}
}
