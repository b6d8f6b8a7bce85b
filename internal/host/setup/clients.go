package setup

import (
	"context"
	"fmt"

	"dfs/auth"
	"dfs/internal/cli/input"
	"dfs/internal/host/machine"
	"dfs/rpc"
)

// The folders of the daemons of the package.
const (
	gatewayDir = "/var/lib/dfs-s3"
	mirrorDir  = "/var/lib/dfs-mirror"
)

// StartGateway runs an S3 gateway on this machine. The variables of set replace those in its settings.
func (s *Plan) StartGateway(ctx context.Context, set machine.Variables) error {
	if err := s.startClient(ctx, machine.S3, auth.S3, set, machine.Variables{"DFS_LISTEN": ":7600", "DFS_DIR": gatewayDir}); err != nil {
		return err
	}
	if certificate := gatewayDir + "/s3.crt"; machine.Exists(certificate) {
		fmt.Fprintf(s.Out, "clients need a copy of its certificate: export AWS_CA_BUNDLE=%s\n", certificate)
	}
	fmt.Fprintln(s.Out, "an admin makes keys: dfs s3 key add NAME --user USER --path FOLDER")
	settings, err := machine.ReadVariables(machine.S3.Settings)
	if err != nil {
		return err
	}
	if address := settings["DFS_BROWSER_LISTEN"]; address == "" {
		fmt.Fprintln(s.Out, "to add a page for web browsers: dfs setup s3 --browser-listen :7601")
	} else {
		fmt.Fprintf(s.Out, "the page for web browsers listens on %s, with the same certificate as S3\n", address)
	}
	return nil
}

// StartMirror runs dfs-mirror on this machine.
func (s *Plan) StartMirror(ctx context.Context) error {
	if err := s.startClient(ctx, machine.Mirror, auth.Admin, machine.Variables{}, machine.Variables{"DFS_DIR": mirrorDir}); err != nil {
		return err
	}
	fmt.Fprintln(s.Out, "a folder for backups must belong to its user: install -d -o dfs-mirror -m 700 /srv/vault")
	fmt.Fprintln(s.Out, "an admin gives it work: 'dfs backup add' or 'dfs mirror add'")
	return nil
}

func (s *Plan) startClient(ctx context.Context, service machine.Service, role auth.Role, set, defaults machine.Variables) (err error) {
	if s.masters, s.token, err = s.Link.Find(ctx); err != nil {
		return err
	}
	if err := NeedServices(); err != nil {
		return err
	}
	if !service.Installed(ctx) {
		return fmt.Errorf("systemd knows no service %s: install the package dfs-server", service.Unit)
	}
	noted, _ := NotedMasters() // a list with a mistake does not count
	if s.noted, err = mastersToNote(s.masters, rpc.ParseMasters(noted, input.MasterPort), false); err != nil {
		return err
	}
	if !service.Runs(ctx) {
		if s.token, err = s.tokenFor(ctx, role); err != nil {
			return err
		}
	}
	set["DFS_MASTERS"] = mastersText(nil, s.noted)
	err = s.start(ctx, service, set, defaults, machine.Variables{"DFS_MASTERS": mastersText(s.token, s.masters)})
	if err != nil || noted != "" {
		return err
	}
	return noteMasters(ctx, s.noted, false)
}
