package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// groupByTask sorts the list in dfs --help. A command that no task names appears under "Additional Commands".
func groupByTask(root *cobra.Command) {
	for _, task := range []struct{ title, commands string }{
		{"Set up a cluster", "dev serve setup config"},
		{"Monitor and troubleshoot", "status health page top trace doctor where clients jobs bench debug"},
		{"Manage servers and redundancy", "servers disks master policy check drill meta"},
		{"Get files and space back", "snapshot trash diff log purge free-space"},
		{"Copy to and from other places", "backup mirror import"},
		{"Work with files", "clone remove du watch cache lock"},
		{"Control access and tenants", "auth quota rate s3 volumes"},
	} {
		root.AddGroup(&cobra.Group{ID: task.title, Title: task.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(strings.Fields(task.commands), cmd.Name()) {
				cmd.GroupID = task.title
			}
		}
	}
}
