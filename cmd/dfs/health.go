package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
	"dfs/internal/health"
)

// healthView is the schema of `dfs health explain -o json`.
type healthView struct {
	Schema  string          `json:"schema"` // dfs.health/v1
	Code    string          `json:"code"`
	Meaning string          `json:"meaning"`
	Next    string          `json:"next"`
	Here    []health.Reason `json:"here"` // the current reasons in this cluster
}

func newHealth(g *global) *cobra.Command {
	explain := &cobra.Command{
		Use:     "explain CODE",
		Short:   "Explain a health code, its cause here, and what to do",
		Example: "  dfs health explain SERVER_DOWN",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := explainCode(args[0])
			if err != nil {
				return err
			}
			// The general meaning is useful even if no cluster answers.
			if status, err := g.fetchStatus(cmd.Context()); err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "cannot ask the cluster whether it has this problem now:", err)
			} else {
				for _, r := range status.Reasons {
					if r.Code == v.Code {
						v.Here = append(v.Here, r)
					}
				}
			}
			return g.emit(cmd, v, v.table(), nil)
		},
	}
	rules := &cobra.Command{
		Use:     "rules",
		Short:   "Print alert rules for Prometheus, one for each health code",
		Example: "  dfs health rules >/etc/prometheus/dfs.rules.yml",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return emitYAML(cmd.OutOrStdout(), health.Rules()) },
	}
	return cli.Group(&cobra.Command{Use: "health", Short: "Explain health codes, and make alerts and boards"}, explain, rules, newHealthBoards())
}

func explainCode(code string) (healthView, error) {
	code = strings.ToUpper(code)
	c := health.Find(code)
	if c == nil {
		var known []string
		for _, c := range health.Codes {
			known = append(known, c.Name)
		}
		return healthView{}, cli.Usagef("no health code %s: there are %s", code, strings.Join(known, ", "))
	}
	return healthView{Schema: "dfs.health/v1", Code: c.Name, Meaning: c.Meaning, Next: c.Next, Here: []health.Reason{}}, nil
}

func (v healthView) table() table {
	t := table{columns: []string{"CODE", v.Code}, rows: [][]string{{"meaning", v.Meaning}, {"next", v.Next}}}
	for _, r := range v.Here {
		t.rows = append(t.rows, []string{"here", r.Message})
	}
	return t
}
