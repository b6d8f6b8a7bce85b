package server

import (
	"context"
	"fmt"
	"log/slog"

	"dfs"
	"dfs/internal/disk"
	"dfs/meta/group"
)

var osFS = disk.OS()

// idleGroup returns a group without a replica.
func idleGroup() *group.Group {
	return group.New(context.Background(), group.Config{Logger: slog.New(slog.DiscardHandler)})
}

// signed is text with the checksum of an identity file.
func signed(text string) []byte { return fmt.Appendf([]byte(text), "%08x\n", dfs.CRC([]byte(text))) }
