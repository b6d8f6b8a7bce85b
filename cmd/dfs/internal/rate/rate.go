// Package rate is `dfs rate`, which limits how fast clients, volumes and access keys may work.
package rate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/protocol/format"
	"dfs/proto/adminpb"
)

// Commands makes the commands.
type Commands struct {
	*command.Env
	// ConfirmLevel warns before the format level rises. It reads the flag --yes.
	ConfirmLevel func(cmd *cobra.Command, path string, needs int) error
}

// Rate returns `dfs rate`.
func (g Commands) Rate() *cobra.Command {
	return cli.Group(&cobra.Command{Use: "rate", Short: "Limit how fast a client, a volume or an S3 key may work"}, g.set(), g.list(), g.remove())
}

func (g Commands) service(ctx context.Context, path string, fn func(context.Context, adminpb.RatesClient) error) error {
	err := g.Leader(ctx, path, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, adminpb.NewRatesClient(conn)) })
	switch status.Code(err) {
	case codes.Unimplemented:
		return errors.New("the masters are of a version without rate limits: update them")
	case codes.InvalidArgument:
		return cli.Usagef("%s", status.Convert(err).Message())
	}
	return err
}

func (g Commands) set() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set --client NAME | --volume NAME | --key NAME",
		Short: "Set or change a rate limit",
		Long: `Limits all mounts and gateways of a client, a volume or an S3 key together, within 3 s.
A rate that you do not give stays as it is, and "none" or 0 ends one.

  --client  the name of a certificate: the --name of its token, see 'dfs auth list'.
            A mount without a certificate has the name of its machine.
  --volume  a name, id or claim of 'dfs volumes list'
  --key     a name or id of 'dfs s3 key list'. Its temporary credentials count too.

Rates are for each second, such as 100M, "100 MiB/s" or 1Gbit. What a cache answers is free.
An operation is a request to the leader, a changed name or attribute, or a request to S3.

Programs wait for their turn. An S3 request that would wait over 15 s gets 503 SlowDown.
Clients slow themselves, so a limit stops accidents, and not a modified client.`,
		Example: `  dfs rate set --client acme --read 200MiB --write 100MiB --operations 2000
  dfs rate set --volume shop/uploads --write 50MiB
  dfs rate set --key ann --operations 300
  dfs rate set --client acme --read none`,
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := subjectOf(cmd, args)
			if err != nil {
				return err
			}
			if err := readRates(cmd, req); err != nil {
				return err
			}
			if req.GetRead() > 0 || req.GetWrite() > 0 || req.GetOperations() > 0 {
				if err := g.ConfirmLevel(cmd, "", format.RateLimits); err != nil {
					return err
				}
			}
			return g.change(cmd, req)
		},
	}
	addSubjectFlags(cmd)
	cmd.Flags().String("read", "", "bytes a second from the chunk servers, or none")
	cmd.Flags().String("write", "", "bytes a second that programs write, or none")
	cmd.Flags().String("operations", "", "operations a second, or none")
	cmd.Flags().BoolP("yes", "y", false, "do not ask before the format level of an upgraded cluster is raised")
	return cmd
}

func (g Commands) remove() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove --client NAME | --volume NAME | --key NAME",
		Short: "Remove a rate limit",
		Long: `Removes all rates of a client, a volume or an S3 key. The limit of a volume goes with the volume.
That of a client or a key stays until this command, and holds for the next one with that name.`,
		Example: "  dfs rate remove --client acme",
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := subjectOf(cmd, args)
			if err != nil {
				return err
			}
			req.Read, req.Write, req.Operations = new(uint64), new(uint64), new(uint64)
			return g.change(cmd, req)
		},
	}
	addSubjectFlags(cmd)
	return cmd
}

// change sets a limit, and shows it.
func (g Commands) change(cmd *cobra.Command, req *adminpb.SetRateRequest) error {
	limit, err := command.Call(cmd.Context(), g.service, "", adminpb.RatesClient.SetRate, req)
	if err != nil {
		return err
	}
	v := limitViewOf(limit)
	t := command.Table{Columns: []string{"NAME", "KIND", "READ/S", "WRITE/S", "OPERATIONS/S"}}
	t.Rows = [][]string{{v.Name, v.Kind, limitText(v.Read, bytesText), limitText(v.Write, bytesText), limitText(v.Operations, countText)}}
	return g.Emit(cmd, struct {
		Schema string `json:"schema"`
		limitView
	}{"dfs.rate/v1", v}, t, nil)
}

// notLimited has the flags that people try for what cannot have a limit, and what to do instead. A mount's reads ahead and its
// write-back belong to no user, and a waiting call holds locks that the other users of its mount need.
var notLimited = map[string]string{"user": aMountOfItsOwn, "group": aMountOfItsOwn, "path": aMountOfItsOwn, "folder": aMountOfItsOwn,
	"bucket": "limit the keys that use it, with --key"}

const aMountOfItsOwn = "give that work a mount of its own with a token from 'dfs auth token --name NAME', and limit it with --client NAME. " +
	"To slow a whole shared mount, use --client; for S3, use --key"

func addSubjectFlags(cmd *cobra.Command) {
	cmd.Flags().String("client", "", "the name of a certificate")
	cmd.Flags().String("volume", "", "a volume of Kubernetes, or its claim")
	cmd.Flags().String("key", "", "an access key of S3")
	for name := range notLimited {
		cmd.Flags().String(name, "", "")
		cmd.Flags().Lookup(name).Hidden = true
	}
}

// subjectOf returns a request with whom the command line names.
func subjectOf(cmd *cobra.Command, args []string) (req *adminpb.SetRateRequest, err error) {
	for name, instead := range notLimited {
		if cmd.Flags().Changed(name) {
			return nil, cli.Usagef("a %s cannot have a rate limit: %s", name, instead)
		}
	}
	if len(args) > 0 && strings.HasPrefix(args[0], "/") {
		return nil, cli.Usagef("a folder cannot have a rate limit: %s", aMountOfItsOwn)
	}
	named := 0
	for kind, name := range adminpb.RateLimit_Kind_name {
		if flag := cmd.Flags().Lookup(strings.ToLower(name)); flag.Changed {
			req = &adminpb.SetRateRequest{Kind: adminpb.RateLimit_Kind(kind), Name: []byte(flag.Value.String())}
			named++
		}
	}
	switch {
	case named != 1:
		return nil, cli.Usagef("say whose limit it is, with one of --client NAME, --volume NAME and --key NAME")
	case len(args) > 0:
		return nil, cli.Usagef("%q belongs to no flag: write a rate as one word, such as 100MiB/s, or put it in quotes", args[0])
	}
	return req, nil
}

// readRates puts the rates of the command line into a request.
func readRates(cmd *cobra.Command, req *adminpb.SetRateRequest) error {
	for _, f := range []struct {
		name  string
		parse func(string) (int64, error)
		to    **uint64
	}{{"read", input.Rate, &req.Read}, {"write", input.Rate, &req.Write}, {"operations", input.CountRate, &req.Operations}} {
		if flag := cmd.Flags().Lookup(f.name); flag.Changed {
			n, err := command.LimitOf(flag.Value.String(), f.parse)
			if err != nil {
				return fmt.Errorf("--%s %w", f.name, err)
			}
			*f.to = new(uint64(*n))
		}
	}
	if req.Read == nil && req.Write == nil && req.Operations == nil {
		return cli.Usagef("give a rate with --read, --write or --operations, for example --write 100MiB")
	}
	return nil
}
