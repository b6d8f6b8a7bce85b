// Package controller makes, grows, clones and removes volumes for Kubernetes, and admits nodes to them.
//
// It keeps no state of its own. Kubernetes says what should be, and the masters know what is.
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
	Logger      *slog.Logger
}

// Run serves until ctx ends.
func Run(ctx context.Context, cfg Config) error {
	m := newMasters(&cfg)
	defer m.close()
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := newWarner(cfg.Kube, cfg.Logger)
	u, a := newUses(&cfg, wait.NewKick()), &admitter{masters: m, office: office{cfg.Kube, cfg.Pod}, warner: w, logger: cfg.Logger}
	sweep := &sweeper{masters: m, kube: cfg.Kube, self: cfg.Pod, uses: u, warner: w, logger: cfg.Logger}
	for _, part := range []func(context.Context){m.keepKeys, w.run, u.pods.Run, u.claims.Run, u.volumes.Run, sweep.run, newSigner(&cfg, m).run} {
		all.Go(func() { part(ctx) })
	}
	all.Go(func() { a.run(ctx, u.changed, u.wanted) })
	stop, err := plugin.Serve(cfg.Socket, cfg.Logger, func(r grpc.ServiceRegistrar) {
		csi.RegisterIdentityServer(r, cfg.Identity)
		csi.RegisterControllerServer(r, &service{masters: m, sweeper: sweep})
	})
	if err != nil {
		return err
	}
	defer stop()
	<-ctx.Done()
	return nil
}
