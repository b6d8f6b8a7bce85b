package node

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"dfs/csi/plugin"
	"dfs/internal/wait"
)

const (
	registerAgain = 5 * time.Second
	registryDir   = "plugins_registry" // the kubelet makes it
)

// registrar tells the kubelet about the plugin.
type registrar struct {
	registration.UnimplementedRegistrationServer
	cfg     *Config
	refused wait.Kick
}

// register keeps a socket where the kubelet looks for plugins, until ctx ends.
func register(ctx context.Context, cfg *Config) error {
	r := &registrar{cfg: cfg, refused: wait.NewKick()}
	socket := filepath.Join(cfg.KubeletDir, registryDir, cfg.Driver+"-reg.sock")
	for {
		stop, err := plugin.Serve(socket, cfg.Host.Logger, func(s grpc.ServiceRegistrar) { registration.RegisterRegistrationServer(s, r) })
		if err != nil {
			return fmt.Errorf("the socket by which the kubelet finds the plugin: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-r.refused: // a new socket makes the kubelet try again
			wait.For(ctx, registerAgain)
		}
		if stop(); ctx.Err() != nil {
			return nil
		}
	}
}

func (r *registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: r.cfg.Driver, Endpoint: r.cfg.Socket(), SupportedVersions: []string{"1.0.0"}}, nil
}

func (r *registrar) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if !s.PluginRegistered {
		r.cfg.Host.Logger.Error("the kubelet refuses the plugin; trying again", "err", s.Error)
		r.refused.Wake()
	}
	return &registration.RegistrationStatusResponse{}, nil
}
