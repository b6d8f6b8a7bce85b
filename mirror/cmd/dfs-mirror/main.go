// Command dfs-mirror copies trees into and out of dfs. `dfs import` and `dfs backup restore` run it for one job.
package main

import (
	"context"
	"os"

	"dfs/internal/cli"
	"dfs/internal/transfer"
)

func main() {
	args := os.Args[1:]
	if len(args) > 0 && (args[0] == transfer.Import || args[0] == transfer.Restore) {
		os.Exit(runJob(args))
	}
	cli.BeginDaemon()
	os.Exit(cli.Run(context.Background(), newCommand(), args))
}
