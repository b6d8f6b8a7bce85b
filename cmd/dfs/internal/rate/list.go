package rate

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/text"
	"dfs/proto/adminpb"
)

// limitView is a limit in the output of commands. Its rates are for each second, and 0 is no limit.
type limitView struct {
	Kind       string `json:"kind"` // client, volume, key
	Name       string `json:"name"`
	Exact      []byte `json:"name_bytes,omitempty"` // when it is not UTF-8
	Claim      string `json:"claim,omitempty"`
	Read       uint64 `json:"read_bytes"`
	Write      uint64 `json:"write_bytes"`
	Operations uint64 `json:"operations"`
}

func limitViewOf(l *adminpb.RateLimit) limitView {
	name := string(l.Name)
	return limitView{Kind: strings.ToLower(l.Kind.String()), Name: name, Exact: cli.Bytes(name), Claim: l.Claim, Read: l.Read, Write: l.Write, Operations: l.Operations}
}

// listView is the schema of `dfs rate list -o json`.
type listView struct {
	Schema string    `json:"schema"` // dfs.rates/v1
	Limits []rowView `json:"limits"`
}

type rowView struct {
	limitView
	Now        useView  `json:"now"`   // each second
	Total      useView  `json:"total"` // since the last election
	Sessions   uint32   `json:"sessions"`
	Older      []string `json:"older_clients,omitempty"` // some of those that ignore the limit
	OlderCount uint32   `json:"older_client_count"`
}

type useView struct {
	Read       float64 `json:"read_bytes"`
	Written    float64 `json:"written_bytes"`
	Operations float64 `json:"operations"`
	Waited     float64 `json:"waited_seconds"`
}

func useViewOf(u *adminpb.ListRatesReply_Use) useView {
	return useView{u.GetRead(), u.GetWrite(), u.GetOperations(), u.GetWaited()}
}

func (g Commands) list() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the rate limits, their use, and who waits",
		Long: `Lists each limit with its use in the last few seconds. Those that hold calls back come first.

WAITING is the time that calls wait for the limit: 200 % means that two wait all the time.
WAITED is its sum since the last election. SESSIONS are the mounts and gateways that obey it.
A warning names those that are too old for that.`,
		Example: "  dfs rate list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			reply, err := command.Call(cmd.Context(), g.service, "", adminpb.RatesClient.ListRates, &adminpb.ListRatesRequest{})
			if err != nil {
				return err
			}
			v := listView{Schema: "dfs.rates/v1", Limits: []rowView{}}
			for _, r := range reply.Rows {
				row := rowView{limitViewOf(r.Limit), useViewOf(r.Now), useViewOf(r.Total), r.Sessions, r.Older, r.OlderCount}
				v.Limits = append(v.Limits, row)
				row.warn(cmd.ErrOrStderr())
			}
			if len(v.Limits) == 0 && g.Output != "json" && g.Output != "yaml" {
				fmt.Fprintln(cmd.ErrOrStderr(), "there are no rate limits: see 'dfs rate set --help'")
				return nil
			}
			return g.Emit(cmd, v, v.table(), nil)
		},
	}
}

// warn names the clients that ignore the limit.
func (r rowView) warn(w io.Writer) {
	if r.OlderCount == 0 {
		return
	}
	names := strings.Join(r.Older, ", ")
	if more := int(r.OlderCount) - len(r.Older); more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	fmt.Fprintf(w, "warning: older versions ignore the limit of %s %s: update %s\n", r.Kind, cli.Printable(r.Name), cli.Printable(names))
}

func (v listView) table() command.Table {
	t := command.Table{Columns: []string{"NAME", "KIND", "READ/S", "WRITE/S", "OPERATIONS/S", "WAITING", "WAITED", "SESSIONS"}}
	for _, r := range v.Limits {
		kind := r.Kind
		if r.Claim != "" {
			kind += " " + r.Claim
		}
		t.Rows = append(t.Rows, []string{
			r.Name, kind, useText(r.Now.Read, r.Read, bytesText), useText(r.Now.Written, r.Write, bytesText), useText(r.Now.Operations, r.Operations, countText),
			fmt.Sprintf("%.0f %%", 100*r.Now.Waited), time.Duration(r.Total.Waited * 1e9).Round(time.Second).String(), fmt.Sprint(r.Sessions),
		})
	}
	return t
}

func bytesText(n float64) string { return text.Bytes(uint64(n)) }
func countText(n float64) string { return fmt.Sprintf("%.0f", n) }

func limitText(limit uint64, show func(float64) string) string {
	if limit == 0 {
		return "none"
	}
	return show(float64(limit))
}

func useText(used float64, limit uint64, show func(float64) string) string {
	if limit == 0 {
		return show(used)
	}
	return show(used) + " of " + show(float64(limit))
}
