package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
	"dfs/proto/authpb"
)

// newNodeKey says how a node of Kubernetes gets another key.
const newNodeKey = "remove node.pem from the state folder of its plugin, and delete the plugin's pod"

func newAuthReadmit(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "readmit NODE",
		Short:   "Let a revoked Kubernetes node get a new certificate",
		Long:    "A revoked node gets no certificate, whatever key it has, until you readmit it. Its old key stays\nrevoked. So " + newNodeKey + ".",
		Example: "  dfs auth readmit worker-3",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := g.security(cmd.Context(), func(ctx context.Context, c authpb.AuthClient) error {
				_, err := c.Readmit(ctx, &authpb.ReadmitRequest{Name: args[0]})
				return err
			})
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "%s may get a certificate for a new key: %s\n", cli.Printable(args[0]), newNodeKey)
			}
			return err
		},
	}
}
