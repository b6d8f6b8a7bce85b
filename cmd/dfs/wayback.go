package main

import (
	"fmt"
	"os"
	"strconv"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/command"
)

// confirmLevel warns if a command is about to raise the format level, because that ends the way back to an older
// version. It asks only on a terminal, so that scripts keep working. path may lead to the cluster.
func (g *global) confirmLevel(cmd *cobra.Command, path string, needs int) error {
	v, err := g.FetchConfigAt(cmd.Context(), path, "format-level")
	if err != nil {
		return nil // the command itself says what is wrong
	}
	has, err := strconv.Atoi(v.Settings[0].Value)
	if err != nil || has >= needs {
		return nil
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "warning: this raises the format level from %d to %d. Masters of versions without that level can never run in this cluster again\n", has, needs)
	yes, _ := cmd.Flags().GetBool("yes")
	_, noTerminal := unix.IoctlGetTermios(int(os.Stdin.Fd()), unix.TCGETS) // command.IsTerminal takes /dev/null for one
	return command.Confirm(cmd, yes || noTerminal != nil)
}

// levelFlag adds the flag of confirmLevel to a command.
func levelFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().Bool("yes", false, "do not ask before the format level of an upgraded cluster is raised")
	return cmd
}
