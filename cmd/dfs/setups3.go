package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"dfs/auth"
	"dfs/internal/machine"
	"dfs/rpc"
)

// gatewayDir is the folder of a gateway of the package.
const gatewayDir = "/var/lib/dfs-s3"

func newSetupS3(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "s3 [TOKEN@MASTERS]",
		Short: "Run an S3 gateway on this machine",
		Long: `The gateway serves HTTPS on port 7600, with a certificate that it makes.
A machine without a master needs a token of 'dfs auth token --role s3'.`,
		Example: "  dfs setup s3\n  dfs setup s3 dfs1-...@10.0.0.1,10.0.0.2,10.0.0.3",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return (&setup{g: g.link(args...), out: cmd.OutOrStdout()}).startGateway(cmd.Context())
		},
	}
}

// startGateway runs an S3 gateway on this machine.
func (s *setup) startGateway(ctx context.Context) (err error) {
	if s.masters, s.token, err = s.g.find(ctx); err != nil {
		return err
	}
	if err := needServices(); err != nil {
		return err
	}
	if !machine.S3.Installed(ctx) {
		return errors.New("systemd knows no service dfs-s3: install the package dfs-server")
	}
	noted, _ := setupMasters() // a list with a mistake does not count
	if s.noted, err = mastersToNote(s.masters, rpc.ParseMasters(noted, masterPort), false); err != nil {
		return err
	}
	if !machine.S3.Runs(ctx) {
		if s.token, err = s.tokenFor(ctx, auth.S3); err != nil {
			return err
		}
	}
	err = s.start(ctx, machine.S3, machine.Variables{"DFS_MASTERS": mastersText(nil, s.noted)},
		machine.Variables{"DFS_LISTEN": ":7600", "DFS_DIR": gatewayDir}, machine.Variables{"DFS_MASTERS": mastersText(s.token, s.masters)})
	if err != nil {
		return err
	}
	if certificate := gatewayDir + "/s3.crt"; exists(certificate) {
		fmt.Fprintf(s.out, "clients need a copy of its certificate: export AWS_CA_BUNDLE=%s\n", certificate)
	}
	fmt.Fprintln(s.out, "an admin makes keys: dfs s3 key add NAME --user USER --path FOLDER")
	if noted != "" {
		return nil
	}
	return noteMasters(ctx, s.noted, false)
}
