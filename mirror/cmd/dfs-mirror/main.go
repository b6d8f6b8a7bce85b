// Command dfs-mirror copies trees into and out of dfs. `dfs import` and `dfs backup restore` run it for one job.
package main

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
	"dfs/internal/transfer"
)

func main() {
	args := os.Args[1:]
	if len(args) > 0 && (args[0] == transfer.Import || args[0] == transfer.Restore) {
		os.Exit(runJob(args))
	}
	os.Exit(cli.Run(context.Background(), cli.Group(&cobra.Command{
		Use: "dfs-mirror", Short: "Does the work of 'dfs import' and 'dfs backup restore'", Version: cli.Version(),
	}), args))
}
