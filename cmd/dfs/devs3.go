package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/loopback"
	"dfs/internal/machine"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// devKey is the name of the key in DIR/s3.env.
const devKey = "dev"

// StartGateway runs the dfs-s3 that is beside this program. It returns the file with the variables for its clients.
func (d *dev) startGateway(ctx context.Context, log io.Writer) (file string, err error) {
	own, err := os.Executable()
	program := filepath.Join(filepath.Dir(own), "dfs-s3")
	if err != nil || !machine.Exists(program) {
		return "", errors.New("dfs-s3 is not beside this program")
	}
	addrs, err := loopback.Free(1)
	if err != nil {
		return "", err
	}
	g, url := &global{command.Env{Masters: strings.Join(d.masters, ","), Timeout: d.o.opTimeout}}, "http://"+addrs[0]
	cmd := exec.Command(program, "--masters", g.Masters, "--listen", addrs[0], "--admin-listen=", "--dir", filepath.Join(d.o.dir, "s3"), "--log-level", d.o.logLevel)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	running, ended := context.WithCancelCause(context.WithoutCancel(ctx))
	go func() { ended(cmd.Wait()) }()
	d.onEnd(func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-running.Done()
		return nil
	})
	for g.endpoint(ctx, "") != url {
		if !wait.For(ctx, 50*time.Millisecond) || running.Err() != nil {
			return "", fmt.Errorf("dfs-s3 has not started: see %s", filepath.Join(d.o.dir, "log"))
		}
	}
	file = filepath.Join(d.o.dir, "s3.env")
	return file, g.writeDevKey(ctx, file, url)
}

// writeDevKey keeps the key of an earlier run, and gives it the present URL.
func (g *global) writeDevKey(ctx context.Context, file, url string) error {
	keys, err := g.accessKeys(ctx)
	if err != nil {
		return err
	}
	key := randomKey(devKey)
	if i := slices.IndexFunc(keys, func(k *metapb.AccessKey) bool { return k.Name == devKey }); i < 0 {
		_, err = (&keyOptions{user: "0", path: "/", umask: "022"}).add(ctx, g, key)
	} else {
		text, _ := os.ReadFile(file) // without it there is no secret
		_, secret, found := strings.Cut(string(text), "AWS_SECRET_ACCESS_KEY=")
		if key.Id = keys[i].Id; !found {
			return fmt.Errorf("%s has lost its secret: run 'dfs s3 key remove %s', and start again", file, devKey)
		}
		key.Secret, _, _ = strings.Cut(secret, "\n")
	}
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(s3Variables(url, key)), 0o600)
}
