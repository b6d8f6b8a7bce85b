// Package controller makes, grows, clones and removes volumes for Kubernetes, and admits nodes to them.
//
// Kubernetes says what should be, and the masters know what is. Each of its pods answers its own sidecars, which elect their
// leaders themselves. Only the pod that holds the controller's Lease follows Kubernetes, and acts by itself.
package controller

import (
	"context"
	"log/slog"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/csi/kube"
	"dfs/csi/plugin"
	"dfs/internal/wait"
)

// Config says which clusters the controller connects.
type Config struct {
	plugin.Identity
	Socket      string // for the sidecars
	Masters     []string
	Token       *auth.Token // nil: the Secret has the keys
	Kube        *kube.Client
	Pod         kube.Reference // of this controller
	KeysSecret  kube.Reference
	NodeAccount kube.Reference // the service account of the node plugins
	TokenSecret string         // beside KeysSecret; its token replaces Token when it changes. Empty: none
	Ready       func()         // is called whenever the masters confirm that this driver owns its folder
	Logger      *slog.Logger
}

// Run serves until ctx ends.
func Run(ctx context.Context, cfg Config) error {
	w := newWarner(cfg.Kube, cfg.Logger)
	m := newMasters(&cfg, w)
	defer m.close()
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	election := &kube.Election{Client: cfg.Kube, Lease: kube.Reference{Namespace: cfg.Pod.Namespace, Name: cfg.Driver + "-controller"}, Candidate: cfg.Pod.Name, Logger: cfg.Logger}
	made := &creations{cfg: &cfg, masters: m}
	all.Go(func() { m.keepKeys(ctx) })
	all.Go(func() { w.run(ctx) })
	all.Go(func() {
		if _, err := m.await(ctx); err == nil { // a pod that cannot work must not keep the Lease from one that can
			election.Run(ctx, func(ctx context.Context) { lead(ctx, made, election, w) })
		}
	})
	stop, err := plugin.Serve(cfg.Socket, cfg.Logger, func(r grpc.ServiceRegistrar) {
		csi.RegisterIdentityServer(r, cfg.Identity)
		csi.RegisterControllerServer(r, &service{masters: m, creations: made})
	})
	if err != nil {
		return err
	}
	defer stop()
	<-ctx.Done()
	return nil
}

// lead runs the parts that only one controller may run. Each term reads Kubernetes and the admissions anew.
func lead(ctx context.Context, made *creations, election *kube.Election, w *warner) {
	cfg, m := made.cfg, made.masters
	u, a := newUses(cfg, wait.NewKick()), &admitter{masters: m, election: election, warner: w, logger: cfg.Logger}
	sweep := &sweeper{masters: m, creations: made, self: cfg.Pod, uses: u, warner: w}
	var all sync.WaitGroup
	for _, part := range []func(context.Context){u.pods.Run, u.claims.Run, u.volumes.Run, sweep.run, made.run, newSigner(cfg, m).run} {
		all.Go(func() { part(ctx) })
	}
	a.run(ctx, u.changed, u.wanted)
	all.Wait()
}
