package history

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

// finalSymlink returns the target of a path that names a symlink itself, as the user would have to type it. Else it is empty.
func finalSymlink(path string, fromRoot bool) string {
	if fromRoot {
		return ""
	}
	target, _ := os.Readlink(path) // any error means that it is none
	if target == "" || filepath.IsAbs(target) {
		return target
	}
	folder, _ := filepath.Split(path)
	return folder + target // filepath.Join would cut ".." off as text
}

// noteSymlink says where symlinks lead a path, and returns those on the way.
func noteSymlink(w io.Writer, path string, fromRoot bool) (links []string) {
	if !fromRoot {
		links = command.SymlinksOn(path)
	}
	if target := finalSymlink(path, fromRoot); target != "" {
		fmt.Fprintf(w, "note: %s is a symlink today, so this is about the link alone: name %s for its data\n", cli.Printable(path), cli.Printable(target))
	}
	for _, link := range links {
		target, _ := os.Readlink(link) // without it, the note says less
		fmt.Fprintf(w, "note: %s is a symlink today, so the path leads through %s\n", cli.Printable(link), cli.Printable(target))
	}
	return links
}

// refuseNewSymlink fails if a symlink would lead a restore away from what the snapshot has at that path.
func (g *verbs) refuseNewSymlink(cmd *cobra.Command, path string, fromRoot bool, from *adminpb.Snapshot) error {
	for _, link := range noteSymlink(cmd.ErrOrStderr(), path, fromRoot) {
		target, err := g.Place(cmd.Context(), link, false)
		if err != nil {
			return err
		}
		list, _, err := g.differences(cmd.Context(), link, &adminpb.DiffRequest{Target: target, From: from.Number})
		if err != nil {
			return err
		}
		if len(list) > 0 && list[0].Kind == "changed" {
			return fmt.Errorf("%s was something else in snapshot %s: restore that path itself, or name a path without the symlink", link, snapshotText(from))
		}
	}
	return nil
}
