package history

import (
	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
)

// verbs is the receiver of the commands of this package.
type verbs struct {
	*command.Env
	paths anchors
}

// Commands returns the commands for snapshots and the trash.
func Commands(env *command.Env) []*cobra.Command {
	g := &verbs{env, anchors{}}
	return []*cobra.Command{withHistorySpace(g, newSnapshot(g)), newDiff(g), newLog(g), newTrash(g), newPurge(g), newFreeSpace(g)}
}
