package setup

import (
	"context"
	"errors"
	"fmt"

	"dfs/auth"
	"dfs/internal/input"
	"dfs/internal/machine"
	"dfs/rpc"
)

// gatewayDir is the folder of a gateway of the package.
const gatewayDir = "/var/lib/dfs-s3"

// StartGateway runs an S3 gateway on this machine.
func (s *Plan) StartGateway(ctx context.Context) (err error) {
	if s.masters, s.token, err = s.Link.Find(ctx); err != nil {
		return err
	}
	if err := NeedServices(); err != nil {
		return err
	}
	if !machine.S3.Installed(ctx) {
		return errors.New("systemd knows no service dfs-s3: install the package dfs-server")
	}
	noted, _ := NotedMasters() // a list with a mistake does not count
	if s.noted, err = mastersToNote(s.masters, rpc.ParseMasters(noted, input.MasterPort), false); err != nil {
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
	if certificate := gatewayDir + "/s3.crt"; machine.Exists(certificate) {
		fmt.Fprintf(s.Out, "clients need a copy of its certificate: export AWS_CA_BUNDLE=%s\n", certificate)
	}
	fmt.Fprintln(s.Out, "an admin makes keys: dfs s3 key add NAME --user USER --path FOLDER")
	if noted != "" {
		return nil
	}
	return noteMasters(ctx, s.noted, false)
}
