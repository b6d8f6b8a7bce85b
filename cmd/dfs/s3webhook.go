package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/protocol/format"
	"dfs/internal/protocol/receiver"
	"dfs/object"
	"dfs/proto/metapb"
)

func newWebhook(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "webhook",
		Short: "Add, list and remove the addresses that get the events of buckets",
		Long: `An admin adds a webhook, and says which buckets may use it. The owner of such a bucket then
chooses its events, as with MinIO: 'mc event add'. Files that mounts write count too.`,
	}, levelFlag(newWebhookAdd(g)), newWebhookList(g), newWebhookRemove(g))
}

// webhooks calls the leader's service for webhooks.
func (g *global) webhooks(ctx context.Context, fn func(context.Context, metapb.WebhooksClient) error) error {
	err := g.Leader(ctx, "", func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, metapb.NewWebhooksClient(conn)) })
	if status.Code(err) == codes.Unimplemented {
		return errors.New("the masters are of a version without webhooks: update them")
	}
	return err
}

func (g *global) addWebhook(ctx context.Context, req *metapb.AddWebhookRequest) error {
	return g.webhooks(ctx, func(ctx context.Context, c metapb.WebhooksClient) error {
		_, err := c.AddWebhook(ctx, req)
		return err
	})
}

func (g *global) listWebhooks(ctx context.Context) (all []*metapb.ListedWebhook, err error) {
	err = g.webhooks(ctx, func(ctx context.Context, c metapb.WebhooksClient) error {
		reply, err := c.ListWebhooks(ctx, &metapb.ListWebhooksRequest{})
		all = reply.GetWebhooks()
		return err
	})
	return all, err
}

func newWebhookAdd(g *global) *cobra.Command {
	var tokenFile, caFile string
	var buckets []string
	var replace bool
	cmd := &cobra.Command{
		Use:   "add NAME URL --bucket BUCKET",
		Short: "Let buckets send their events to a URL",
		Long: `A gateway posts each event as JSON, in MinIO's form, in order, and until the receiver answers
with 2xx. It follows no redirect. A token goes into the header Authorization, after "Bearer"
unless it has several words.`,
		Example: `  dfs s3 webhook add thumbs https://hooks.example.org/s3 --bucket photos --token-file token
  mc event add dfs/photos arn:minio:sqs::thumbs:webhook --event put,delete`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			to, req := receiver.Address{URL: strings.TrimSpace(args[1])}, &metapb.AddWebhookRequest{Name: args[0], Replace: replace}
			for _, b := range buckets {
				req.Buckets = append(req.Buckets, strings.Trim(strings.TrimPrefix(strings.ToLower(strings.TrimSpace(b)), "s3://"), "/"))
			}
			if cmd.Flags().Changed("token-file") {
				if to.Token, err = command.ReadSecret("token-file", tokenFile); err != nil || to.Token == "" {
					return cmp.Or(err, cli.Usagef("--token-file: the file is empty"))
				}
			}
			if cmd.Flags().Changed("ca-file") {
				pem, err := command.ReadSecret("ca-file", caFile)
				if to.CACert = []byte(pem); err != nil || pem == "" {
					return cmp.Or(err, cli.Usagef("--ca-file: the file is empty"))
				}
			}
			if err := cmp.Or(receiver.CheckNames(req.Name, req.Buckets), to.Check()); err != nil {
				return cli.Usagef("%v", err)
			}
			if err := g.confirmLevel(cmd, "", format.Webhooks); err != nil {
				return err
			}
			req.Secret, req.CaCert = to.Secret(), to.CACert
			if err := g.addWebhook(cmd.Context(), req); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s is %s\n", object.WebhookARN(req.Name), cli.Printable(to.Shown()))
			g.adviseRule(cmd, req)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&buckets, "bucket", nil, "buckets that may use it, separated by commas; a star stands for any text, as in 'team-*' or '*'")
	f.StringVar(&tokenFile, "token-file", "", "a file with the token that the receiver expects")
	f.StringVar(&caFile, "ca-file", "", "a file with the CA certificate of the receiver (default: those of the gateway's machine)")
	f.BoolVar(&replace, "replace", false, "give a webhook of this name all these settings in place of its own; its waiting events stay")
	return cmd
}

// adviseRule names the step that is left, and the buckets that may be misspelt. The webhook is there, so it ignores errors.
func (g *global) adviseRule(cmd *cobra.Command, req *metapb.AddWebhookRequest) {
	have, err := g.Buckets(cmd.Context())
	example := "BUCKET"
	for _, name := range slices.Backward(req.Buckets) {
		if strings.Contains(name, "*") {
			continue
		}
		if example = name; err == nil && !slices.ContainsFunc(have, func(b *metapb.Bucket) bool { return b.Name == name }) {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: there is no bucket %s yet. Whoever makes it may use the webhook\n", name)
		}
	}
	if !req.Replace {
		fmt.Fprintf(cmd.ErrOrStderr(), "next, choose the events: mc event add ALIAS/%s %s --event put,delete\n", example, object.WebhookARN(req.Name))
	}
}

// webhookView is a webhook in `dfs s3 webhook list -o json`.
type webhookView struct {
	Name        string   `json:"name"`
	ARN         string   `json:"arn"`
	URL         string   `json:"url"`     // without user, password and query
	Buckets     []string `json:"buckets"` // that may use it
	Subscribers []string `json:"used_by"`
	State       string   `json:"state"`
	Gateway     string   `json:"gateway"`
	Backlog     uint64   `json:"backlog"`
	Full        bool     `json:"backlog_full"`
	LateSeconds int64    `json:"late_seconds"`
	Error       string   `json:"error"`
	StuckAt     string   `json:"stuck_at"` // BUCKET/KEY of the post that fails
	Gap         *gapView `json:"last_gap,omitempty"`
}

// gapView is a time in which removals may have gone unannounced.
type gapView struct {
	Bucket string `json:"bucket"`
	From   int64  `json:"from"`
	To     int64  `json:"to"`
}

func viewOfWebhook(x *metapb.ListedWebhook) webhookView {
	w, s := x.Webhook, x.State
	v := webhookView{
		Name: w.Name, ARN: object.WebhookARN(w.Name), URL: w.Url, Buckets: append([]string{}, w.Buckets...), Subscribers: append([]string{}, x.Subscribers...), State: x.Condition,
		Gateway: s.GetGateway(), Backlog: s.GetBacklog(), Full: s.GetFull(), LateSeconds: s.GetLateNanos() / int64(time.Second), Error: s.GetError(), StuckAt: s.GetStuckAt(),
	}
	if w.Gap != nil {
		v.Gap = &gapView{w.Gap.Bucket, w.Gap.FromNanos / int64(time.Second), w.Gap.ToNanos / int64(time.Second)}
	}
	return v
}

func newWebhookList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the webhooks with their backlogs and errors",
		Long: `STATE is ok, unused (no bucket has a rule for it), starting, retrying, late (by over 30 s) or
no-gateway. BACKLOG counts the events that wait at the gateway. With a plus, more wait at the
masters. -o wide adds the buckets that have rules, and the gateway.`,
		Example: "  dfs s3 webhook list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := g.listWebhooks(cmd.Context())
			if err != nil {
				return err
			}
			views, t := []webhookView{}, command.Table{Columns: []string{"NAME", "URL", "BUCKETS", "STATE", "BACKLOG", "ERROR", "USED BY", "GATEWAY"}, Narrow: 6}
			for _, x := range all {
				v := viewOfWebhook(x)
				backlog := fmt.Sprint(v.Backlog, map[bool]string{true: "+"}[v.Full])
				if x.State == nil {
					backlog = "-"
				}
				why := cmp.Or(v.Error, "-")
				if v.StuckAt != "" {
					why = v.StuckAt + ": " + why
				}
				row := []string{v.Name, v.URL, strings.Join(v.Buckets, ","), v.State, backlog, why, cmp.Or(strings.Join(v.Subscribers, ","), "-"), cmp.Or(v.Gateway, "-")}
				views, t.Rows = append(views, v), append(t.Rows, row)
			}
			return g.Emit(cmd, map[string]any{"schema": "dfs.s3.webhooks/v1", "webhooks": views}, t, nil)
		},
	}
}

func newWebhookRemove(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "remove NAME",
		Short:   "Remove a webhook, and drop the events that wait for it",
		Long:    "The rules of buckets stay. They apply again to later changes if a webhook gets this name.",
		Example: "  dfs s3 webhook remove thumbs",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := g.listWebhooks(cmd.Context())
			i := slices.IndexFunc(all, func(x *metapb.ListedWebhook) bool { return strings.EqualFold(x.Webhook.Name, args[0]) })
			if err != nil || i < 0 {
				return cmp.Or(err, fmt.Errorf("there is no webhook %q: see 'dfs s3 webhook list'", args[0]))
			}
			err = g.webhooks(cmd.Context(), func(ctx context.Context, c metapb.WebhooksClient) error {
				_, err := c.RemoveWebhook(ctx, &metapb.Webhook{Name: args[0]})
				return err
			})
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "the webhook %s is removed\n", all[i].Webhook.Name)
			}
			return err
		},
	}
}

// minioWebhook begins the variables by which MinIO gets a webhook. A setting follows, and then the name, unless that is "_".
const minioWebhook = "MINIO_NOTIFY_WEBHOOK_"

// isWebhookVariable reports whether `dfs serve` obeys a variable of a webhook.
func isWebhookVariable(name string) bool {
	return slices.ContainsFunc([]string{"ENABLE", "ENDPOINT", "AUTH_TOKEN"}, func(setting string) bool { return strings.HasPrefix(name+"_", minioWebhook+setting+"_") })
}

// webhooksOfVariables returns the webhooks that MinIO's variables switch on. As there, all buckets may use them.
func webhooksOfVariables() (list []*metapb.AddWebhookRequest, _ error) {
	for _, pair := range os.Environ() {
		variable, value, _ := strings.Cut(pair, "=")
		suffix, is := strings.CutPrefix(variable, minioWebhook+"ENABLE")
		if !is || !isWebhookVariable(variable) || !slices.Contains([]string{"on", "true", "yes", "1", "enabled"}, strings.ToLower(strings.TrimSpace(value))) {
			continue
		}
		get := func(setting string) string { return strings.TrimSpace(os.Getenv(minioWebhook + setting + suffix)) }
		to := receiver.Address{URL: get("ENDPOINT"), Token: get("AUTH_TOKEN")}
		req := &metapb.AddWebhookRequest{Name: cmp.Or(strings.TrimPrefix(suffix, "_"), "_"), Buckets: []string{"*"}, Secret: to.Secret(), Replace: true}
		if err := cmp.Or(receiver.CheckNames(req.Name, req.Buckets), to.Check()); err != nil {
			return nil, cli.Usagef("%sENDPOINT%s: %v", minioWebhook, suffix, err)
		}
		list = append(list, req)
	}
	return list, nil
}
