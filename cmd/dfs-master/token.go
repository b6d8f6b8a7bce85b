package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dfs/meta/server"
)

const (
	tokenValid   = 24 * time.Hour
	tokenTimeout = time.Minute // for the new cluster to have a leader
)

// printToken prints what the other machines need to join a new cluster.
func printToken(cmd *cobra.Command, s *server.Server, expected int, logger *slog.Logger) {
	if discarded(os.Stdout) {
		return // a token that nobody sees would only stay open
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), tokenTimeout)
	defer cancel()
	token, err := s.FirstToken(ctx, tokenValid)
	switch {
	case ctx.Err() != nil && cmd.Context().Err() != nil, err == nil && token == "":
	case err != nil:
		logger.Warn("no token for other machines: run 'dfs auth token' for one", "err", err)
	default:
		roles := "masters, chunk servers, mounts"
		if expected == 1 {
			roles = "chunk servers, mounts"
		}
		fmt.Fprintf(cmd.OutOrStdout(), "join the others with:  %s@%s       (%s; valid for %.0f h)\n", token, s.Addr(), roles, tokenValid.Hours())
	}
}

// discarded reports whether a file is /dev/null. A service with private devices has another node for it than systemd has
// opened, so the numbers of the devices count.
func discarded(f *os.File) bool {
	own, err := f.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && nullErr == nil && own.Mode()&os.ModeCharDevice != 0 && own.Sys().(*syscall.Stat_t).Rdev == null.Sys().(*syscall.Stat_t).Rdev
}
