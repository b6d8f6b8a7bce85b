package main

import (
	"cmp"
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
	"dfs/internal/disk"
	"dfs/internal/host/loopback"
	"dfs/internal/host/machine"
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
	addrs, err := loopback.Free(2)
	if err != nil {
		return "", err
	}
	g, url := &global{command.Env{Masters: strings.Join(d.masters, ","), Timeout: d.o.opTimeout}}, "http://"+addrs[0]
	browser := "http://" + addrs[1]
	if s := d.o.serve; s != nil {
		addrs[0], addrs[1], url, browser = s.listen, s.browserListen, s.url(s.listen), s.url(s.browserListen)
	}
	file = filepath.Join(d.o.dir, "s3.env")
	key, err := d.prepareS3(ctx, g, file) // first, so that an open port means that all is ready
	if err != nil {
		return "", err
	}
	cmd := exec.Command(program, "--masters", g.Masters, "--listen", addrs[0], "--host", d.host, "--admin-listen=", "--dir", filepath.Join(d.o.dir, "s3"), "--log-level", d.o.logLevel)
	if d.o.serve != nil {
		cmd.Env = d.o.serve.gatewayDefaults()
	}
	cmd.Env = append(append(cmd.Env, os.Environ()...), "DFS_BROWSER_LISTEN="+addrs[1]) // an older dfs-s3 would refuse the flag
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	running, ended := context.WithCancelCause(context.WithoutCancel(ctx))
	d.gatewayEnded = running.Done()
	go func() { ended(cmd.Wait()) }()
	d.onEnd(func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-running.Done()
		return nil
	})
	for !d.gatewayServes(ctx, g, url) {
		if !wait.For(ctx, 50*time.Millisecond) || running.Err() != nil {
			return "", fmt.Errorf("dfs-s3 has not started: see the log (%w)", cmp.Or(context.Cause(running), ctx.Err()))
		}
	}
	if addrs[1] != "" {
		d.browser = fmt.Sprintf("%s (sign in with the key in %s)", browser, file)
	}
	return file, os.WriteFile(file, []byte(s3Variables(ctx, url, key)), 0o600)
}

// gatewayServes asks the leader too, because another program may have the port.
func (d *dev) gatewayServes(ctx context.Context, g *global, url string) bool {
	if g.endpoint(ctx, "") == "" {
		return false
	}
	_, err := probeGateway(ctx, url)
	return err == nil
}

// prepareS3 adds the key, and the webhooks and buckets of `dfs serve`.
func (d *dev) prepareS3(ctx context.Context, g *global, file string) (*metapb.AccessKey, error) {
	key, err := d.rootKey(ctx, g, file)
	if err != nil || d.o.serve == nil {
		return key, err
	}
	for _, req := range d.o.serve.webhooks {
		if err := g.addWebhook(ctx, req); err != nil {
			return nil, fmt.Errorf("the webhook %s: %w", req.Name, err)
		}
	}
	return key, d.prepareBuckets(ctx, g, key)
}

// rootKey keeps the key of an earlier run, unless the variables name another one.
func (d *dev) rootKey(ctx context.Context, g *global, file string) (*metapb.AccessKey, error) {
	keys, err := g.accessKeys(ctx)
	if err != nil {
		return nil, err
	}
	key, old := randomKey(devKey), &metapb.AccessKey{}
	if i := slices.IndexFunc(keys, func(k *metapb.AccessKey) bool { return k.Name == devKey }); i >= 0 {
		text, _ := os.ReadFile(file) // without it there is no secret
		old = keys[i]
		_, line, _ := strings.Cut(string(text), "AWS_SECRET_ACCESS_KEY=")
		if old.Secret, _, _ = strings.Cut(line, "\n"); len(old.Secret) > 1 && old.Secret[0] == '\'' { // see shellWord
			old.Secret = strings.ReplaceAll(old.Secret[1:len(old.Secret)-1], `'\''`, "'")
		}
	}
	switch s := d.o.serve; {
	case s != nil && s.id != "":
		if key.Id, key.Secret = s.id, s.secret; old.Id == s.id && old.Secret == s.secret && !old.Lost {
			return old, nil
		} else if old.Id != s.id && slices.ContainsFunc(keys, func(k *metapb.AccessKey) bool { return k.Id == s.id }) {
			return nil, fmt.Errorf("another key has the id %s: change DFS_ACCESS_KEY", s.id)
		}
	case old.Secret != "" && old.Lost:
		key.Id, key.Secret = old.Id, old.Secret
	case old.Secret != "":
		return old, nil
	case old.Id != "" && s == nil:
		return nil, fmt.Errorf("%s has lost its secret: run 'dfs s3 key remove %s', and start again", file, devKey)
	}
	if err := d.replaceKey(ctx, g, old, key); err != nil {
		return nil, err
	}
	return key, os.WriteFile(file, []byte(s3Variables(ctx, "", key)), 0o600)
}

// replaceKey takes two steps, while no gateway runs. If the start ends between them, the next one finds the policy in a file.
func (d *dev) replaceKey(ctx context.Context, g *global, old, key *metapb.AccessKey) (err error) {
	saved := filepath.Join(d.o.dir, "s3.policy")
	if key.Policy = old.Policy; old.Id != "" {
		if err = disk.WriteFile(disk.OS(), saved, old.Policy); err == nil {
			err = g.removeKey(ctx, &metapb.AccessKey{Id: old.Id})
		}
	} else if machine.Exists(saved) {
		key.Policy, err = os.ReadFile(saved)
	}
	if err == nil {
		_, err = (&keyOptions{user: "0", path: "/", umask: "022"}).add(ctx, g, key)
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(saved)
}
