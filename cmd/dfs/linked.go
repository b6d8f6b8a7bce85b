package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

// This file warns of files that have names on both sides of the border of a folder.

// linkedFiles is a reply that counts such files.
type linkedFiles interface {
	GetLinked() uint64
	GetLinkedPaths() [][]byte
}

// noteLinked names the first of them, and says what follows for each.
func noteLinked(w io.Writer, folder string, files linkedFiles, effect string) {
	if files.GetLinked() == 0 {
		return
	}
	fmt.Fprintf(w, "note: files with hard links outside of %s: %d. %s. Replace them by copies:\n", cli.Printable(folder), files.GetLinked(), effect)
	for _, path := range files.GetLinkedPaths() {
		fmt.Fprintln(w, " ", cli.Printable(filepath.Join(folder, string(path))))
	}
	if more := int(files.GetLinked()) - len(files.GetLinkedPaths()); more > 0 {
		fmt.Fprintf(w, "  and %d more: 'find -type f -links +1' lists all files with several names\n", more)
	}
}

// noteLinkedHistory has the leader read the tree of a folder that has got a history of its own. The change is done by then,
// so a failure is only a note.
func (g *global) noteLinkedHistory(cmd *cobra.Command, folder uint64, path string) {
	if dfs.Ino(folder) == dfs.RootIno {
		return
	}
	var reply *adminpb.SnapshotsReply
	err := g.adminStream(cmd.Context(), "", func(ctx context.Context, c adminpb.AdminClient) (err error) {
		reply, err = c.Snapshots(ctx, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: folder}, Linked: true})
		return err
	})
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: cannot look for hard links that leave %s: %v\n", cli.Printable(path), err)
	}
	noteLinked(cmd.ErrOrStderr(), path, reply, "Each has the history of one side only, so snapshots of the other side may lack it")
}

// isFirstSnapshot reports whether a folder has no snapshot but this one.
func (g *global) isFirstSnapshot(ctx context.Context, s *adminpb.Snapshot) bool {
	reply, err := g.askSnapshots(ctx, &adminpb.SnapshotsRequest{Target: &adminpb.Target{Folder: s.Area}, Own: true})
	for _, other := range reply.Snapshots {
		if other.Area == s.Area && other.Number != s.Number {
			return false
		}
	}
	return err == nil
}
