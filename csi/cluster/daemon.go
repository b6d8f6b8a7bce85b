package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/auth"
	"dfs/csi/kube"
	"dfs/internal/cli"
)

// daemon runs a master or a chunk server as its child.
//
// Kubernetes replaces one pod of a set at a time, but the masters and the chunk servers are two sets. So SIGTERM waits
// for the daemon's turn at the leader. The next pod is ready when its daemon serves and reaches the leader, and ends the
// turn when the cluster has recovered. It stays ready: Kubernetes would replace all unready pods of a set at once.
type daemon struct {
	release
	program                 string
	kind                    kind
	stateDir                string
	ports                   ports
	node, address, zoneFile string
	patience                time.Duration
	keyFiles                []string // the first that can be read has the certificate for calls to the leader
}

// kubernetesTimeout bounds a question to Kubernetes that a daemon can do without.
const kubernetesTimeout = 5 * time.Second

// start runs the program until it ends. beside runs as long as the program does, and stops it by returning.
func (d *daemon) start(ctx context.Context, args []string, variable string, beside func(context.Context)) error {
	zone, err := d.zone(ctx)
	if err != nil {
		return err
	}
	own := []string{
		"--host", d.node, "--zone", zone, "--admin-listen", ":" + d.ports.admin,
		"--advertise", net.JoinHostPort(d.address, d.ports.calls), "--gossip-advertise", net.JoinHostPort(d.address, d.ports.gossip),
	}
	child := exec.Command(d.program, append(own, args...)...)
	child.Env = append(os.Environ(), variable) // each user of the node could read a token among the arguments
	child.Stderr = os.Stderr                   // without an output a founder prints no token
	if err := child.Start(); err != nil {
		return err
	}
	runs, ended := context.WithCancel(context.WithoutCancel(ctx))
	var ready atomic.Bool
	var work sync.WaitGroup
	work.Go(func() {
		beside(runs)
		_ = child.Process.Signal(syscall.SIGTERM) // it may have ended
	})
	work.Go(func() { d.becomeReady(ctx, runs, &ready) })
	work.Go(func() {
		select {
		case <-runs.Done():
		case <-ctx.Done():
			if ready.Load() { // else the cluster does not count on this daemon yet
				d.awaitTurn(runs)
			}
			_ = child.Process.Signal(syscall.SIGTERM) // it may have ended
		}
	})
	err = child.Wait()
	ended()
	work.Wait()
	if err != nil {
		return fmt.Errorf("%s: %w", d.program, err)
	}
	return nil
}

// Exit codes for the operator.
const (
	exitEmpty   = 6 // a chunk server with empty folders cannot join, because the earlier server of its node has the name
	exitRemoved = 7 // a node is back with the disks of a chunk server that was removed
)

// zone returns the zone of the node.
func (d *daemon) zone(ctx context.Context) (zone string, err error) {
	err = d.until(ctx, "the zone of the node", func(ctx context.Context) error {
		node, err := d.ownNode(ctx)
		if err == nil {
			zone = node.Labels[zoneLabel]
			_ = os.WriteFile(d.zoneFile, []byte(zone), 0o600) // without it a restart needs Kubernetes
		} else if known, failed := os.ReadFile(d.zoneFile); failed == nil {
			zone, err = string(known), nil
		}
		return err
	})
	return zone, err
}

func (d *daemon) ownNode(ctx context.Context) (node kube.Node, err error) {
	ctx, cancel := context.WithTimeout(ctx, kubernetesTimeout)
	defer cancel()
	err = d.api.Get(ctx, kube.Named(kube.Nodes, d.node), &node)
	return node, err
}

// becomeReady opens the port for the kubelet's probe, until runs ends. ctx ends earlier, at SIGTERM.
func (d *daemon) becomeReady(ctx, runs context.Context, ready *atomic.Bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(runs, cancel)()
	var listener net.Listener
	if d.until(ctx, "the daemon to serve", func(ctx context.Context) (err error) {
		if !healthy(ctx, "127.0.0.1", d.ports) {
			return fmt.Errorf("%s does not serve yet", d.program)
		}
		err = d.turn(ctx, true)
		if _, answered := errors.AsType[notNow](err); answered || err == nil {
			listener, err = net.Listen("tcp", net.JoinHostPort(d.address, d.ports.ready))
		}
		return err
	}) != nil {
		return
	}
	ready.Store(true)
	d.logger.Info("ready")
	var ending sync.WaitGroup
	defer ending.Wait()
	ending.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, turnLasts)
		defer cancel()
		_ = d.until(ctx, "the cluster to recover", func(ctx context.Context) error { return d.turn(ctx, true) }) // the turn also ends by itself
	})
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadTimeout: dialTimeout}
	defer context.AfterFunc(runs, func() { _ = server.Close() })()
	_ = server.Serve(listener) // it ends with runs
}

// healthy asks a daemon itself. A master is healthy while it knows a leader.
func healthy(ctx context.Context, host string, p ports) bool {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+net.JoinHostPort(host, p.admin)+"/healthz", nil)
	if err != nil {
		return false
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req) // by no proxy
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// ask calls the leader. It reads the certificate each time, because the daemon may get a new one.
func (d *daemon) ask(ctx context.Context, call leaderCall) error {
	var keys *auth.Ring
	for _, name := range d.keyFiles {
		if text, err := os.ReadFile(name); err == nil && keys == nil {
			keys, _ = auth.DecodeRing(text) // another disk may have a whole copy
		}
	}
	if keys == nil {
		return fmt.Errorf("%s has no certificate yet", d.program)
	}
	return d.askWith(ctx, keys, call)
}

func (d *daemon) check(folders ...string) error {
	if d.node == "" || net.ParseIP(d.address) == nil || cmp.Or(folders...) == "" {
		return cli.Usagef("--node, --address and --dir must be set")
	}
	return nil
}
