package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"dfs/internal/cli"
	"dfs/internal/text"
)

// table is output for people. Only -o wide shows the columns after narrow, and -o name prints the first column.
type table struct {
	columns []string
	narrow  int
	rows    [][]string
}

// emit prints value in the format that was asked for; text prints it for people.
func (g *environment) emit(cmd *cobra.Command, value any, t table, text func(io.Writer)) error {
	out := cmd.OutOrStdout()
	switch g.output {
	case "json":
		text, err := json.MarshalIndent(value, "", "  ")
		if err == nil {
			_, err = cli.Raw(out).Write(append(cli.JSON(text), '\n'))
		}
		return err
	case "yaml":
		return emitYAML(cli.Raw(out), value)
	case "name":
		for _, row := range t.rows {
			if isTerminal(os.Stdout) {
				fmt.Fprintln(out, cli.Printable(row[0]))
			} else {
				fmt.Fprintln(cli.Raw(out), row[0])
			}
		}
		return nil
	}
	if text != nil {
		text(out)
		return nil
	}
	t.print(out, g.output == "wide")
	return nil
}

// emitYAML goes through JSON, so that both have the same names.
func emitYAML(out io.Writer, value any) error {
	raw, err := json.Marshal(value)
	if err != nil {
		return err
	}
	var node yaml.Node
	if err := yaml.Unmarshal(raw, &node); err != nil {
		return err
	}
	plain(&node)
	enc := yaml.NewEncoder(out)
	enc.SetIndent(2)
	if err := enc.Encode(&node); err != nil {
		return err
	}
	return enc.Close()
}

// plain drops the flow and quoting style that JSON text has.
func plain(n *yaml.Node) {
	n.Style &^= yaml.FlowStyle | yaml.DoubleQuotedStyle
	for _, c := range n.Content {
		plain(c)
	}
}

func (t table) print(out io.Writer, wide bool) {
	n := len(t.columns)
	if !wide && t.narrow > 0 {
		n = t.narrow
	}
	w := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(t.columns[:n], "\t"))
	for _, row := range t.rows {
		cells := make([]string, n)
		for i := range cells {
			cells[i] = cli.Printable(row[i])
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush() // out is a terminal or a pipe: its loss shows as SIGPIPE
}

func count(n int, thing string) string { return text.Count(n, thing) }
