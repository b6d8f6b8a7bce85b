// Package plugin has what the controller and the node plugin share: the socket, the identity, and the checks of requests.
package plugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Driver is the usual name of the driver in Kubernetes.
const Driver = "csi.dfs.io"

// Signer returns the name to which nodes address their requests for certificates.
func Signer(driver string) string { return driver + "/node" }

// Identity is the service that tells Kubernetes about the driver.
type Identity struct {
	csi.UnimplementedIdentityServer
	Driver, Version string
}

// GetPluginInfo names the driver.
func (i Identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: i.Driver, VendorVersion: i.Version}, nil
}

// GetPluginCapabilities says that the driver has a controller, and grows volumes that are in use.
func (Identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}},
	}}, nil
}

// Probe says ready also without masters. A sidecar that waits for them would put no event on a claim.
func (Identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

// Serve answers calls at a Unix socket. stop cancels them, waits for their ends, and removes the socket.
func Serve(socket string, logger *slog.Logger, register func(grpc.ServiceRegistrar)) (stop func(), err error) {
	if err := os.MkdirAll(filepath.Dir(socket), 0o750); err != nil {
		return nil, err
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a process that was killed
		return nil, err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	server := grpc.NewServer(grpc.WaitForHandlers(true), grpc.UnaryInterceptor(logged(logger)))
	register(server)
	done := make(chan struct{})
	go func() { // stop waits for it
		defer close(done)
		if err := server.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			logger.Error("the socket takes no more calls", "socket", socket, "err", err)
		}
	}()
	return func() { server.Stop(); <-done }, nil
}

// logged logs calls without their requests, which can hold secrets.
func logged(logger *slog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		began := time.Now()
		reply, err := handler(ctx, req)
		about := []any{"call", path.Base(info.FullMethod), "took", time.Since(began)}
		if r, has := req.(interface{ GetVolumeId() string }); has {
			about = append(about, "volume", r.GetVolumeId())
		}
		if r, has := req.(interface{ GetName() string }); has {
			about = append(about, "name", r.GetName())
		}
		if s := status.Convert(err); err != nil && s.Code() != codes.Aborted {
			logger.Warn("a call has failed", append(about, "code", s.Code().String(), "err", s.Message())...)
		} else {
			logger.Debug("a call has ended", append(about, "code", s.Code().String())...)
		}
		return reply, err
	}
}

// Invalid returns the error for a request that no repetition mends.
func Invalid(format string, args ...any) error {
	return status.Error(codes.InvalidArgument, fmt.Sprintf(format, args...))
}
