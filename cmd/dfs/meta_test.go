package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"dfs/meta/integrity/masterdir"
)

func TestRestoreWarnsOnlyOfWhatItOpens(t *testing.T) {
	cases := map[string]masterdir.Reopened{
		"lets in everybody": {Cluster: true},
		"keys are back":     {Keys: []string{"ann"}},
		"old trust rules":   {Trusting: []string{"ann"}},
		"keys do not work":  {LostKeys: []string{"ann"}},
		"old policy or ACL": {Buckets: []string{"site"}},
	}
	for want, reopened := range cases {
		var said strings.Builder
		cmd := &cobra.Command{}
		cmd.SetErr(&said)
		afterRestore(cmd, masterdir.Checked{Reopened: reopened})
		for text := range cases {
			if strings.Contains(said.String(), text) != (text == want) {
				t.Errorf("want only %q: %s", want, &said)
			}
		}
	}
}
