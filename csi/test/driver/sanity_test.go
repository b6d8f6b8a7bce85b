package driver

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	"google.golang.org/grpc"

	"dfs/csi/kube"
)

// TestSanity runs csi-sanity. That suite knows no Kubernetes, so the test adds a pod for each volume that it stages.
func TestSanity(t *testing.T) {
	r := newRig(t)
	m := r.node("a")
	pods := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		var err error
		switch req := req.(type) {
		case *csi.NodeStageVolumeRequest:
			name := fmt.Sprintf("v%x", req.VolumeId)
			if err = errors.Join(r.bind(name, req.VolumeId, "ReadWriteOnce"), r.schedule(name, name, m.cfg.Node)); kube.IsConflict(err) {
				err = nil
			}
		case *csi.NodeUnstageVolumeRequest:
			if err = r.deletePod(fmt.Sprintf("v%x", req.VolumeId)); kube.IsNotFound(err) {
				err = nil
			}
		}
		if err != nil {
			return err
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	cfg := sanity.NewTestConfig()
	cfg.Address, cfg.ControllerAddress = "unix://"+m.cfg.Socket(), "unix://"+r.cfg.Socket
	cfg.TargetPath, cfg.StagingPath = filepath.Join(r.dir, "target"), filepath.Join(r.dir, "staging")
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithUnaryInterceptor(pods))
	cfg.TestVolumeSize, cfg.TestVolumeExpandSize, cfg.IdempotentCount = 10<<20, 20<<20, 3
	sanity.Test(t, cfg)
}
