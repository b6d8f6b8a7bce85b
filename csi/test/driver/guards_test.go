package driver

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"dfs/csi/controller"
	"dfs/csi/kube"
	"dfs/csi/node"
	"dfs/proto/authpb"
)

func (r *rig) giveLease(holder string) {
	path := kube.Named(kube.Leases(namespace), r.cfg.Driver+"-controller")
	r.cluster.Eventually("the Lease changes", func() error {
		var l kube.Lease
		r.ok(r.kube.Get(r.ctx(), path, &l))
		l.Spec.Holder, l.Spec.Seconds = holder, 3600
		return r.kube.Update(r.ctx(), path, l, nil)
	})
}

func TestSecondDriverAndPluginWithoutMastersAreNotReady(t *testing.T) {
	r := newRig(t)
	a := r.node("a")
	dir := a.start("pod", "data", r.claim(request("data", 1<<20, nil), "ReadWriteOnce"), "")
	twin := r.cfg
	twin.Driver, twin.Pod.Name, twin.Socket = "twin.dfs.io", "twin", filepath.Join(r.dir, "twin.sock")
	twin.Ready = func() { t.Error("a second driver is ready") }
	defer r.background(func(ctx context.Context) error { return controller.Run(ctx, twin) })()
	r.awaitEvent("twin", "dfs volumes hand-over")
	r.prints(dir, "echo mine >f; sync f; cat f", "mine")

	b := r.node("b")
	var ready atomic.Bool
	next := b.cfg
	next.Ready = func() error { ready.Store(true); return nil }
	stop := r.background(func(ctx context.Context) error { return node.Run(ctx, next) })
	r.cluster.Eventually("the next plugin is ready", func() error {
		if !ready.Load() {
			return errors.New("it is not")
		}
		return nil
	})
	stop()
	ready.Store(false)
	next.Masters = []string{strings.TrimPrefix(r.kube.URL, "http://")} // no master
	if _ = node.Run(r.within(time.Second), next); ready.Load() {
		t.Error("a plugin without masters is ready")
	}
	next.KubeletDir = r.dir
	if err := node.Run(r.within(time.Second), next); !strings.Contains(fmt.Sprint(err), "node.kubeletDir") {
		t.Errorf("in a folder that is not the kubelet's: %v", err)
	}
}

func TestOnlyAVolumeThatNeverHadAPersistentVolumeIsFreed(t *testing.T) {
	r := newRig(t)
	of := func(claim string) *csi.CreateVolumeRequest {
		return request("pv-"+claim, 1<<20, map[string]string{"csi.storage.k8s.io/pvc/namespace": namespace, "csi.storage.k8s.io/pvc/name": claim})
	}
	r.ok(r.bind("kept", "", "ReadWriteOnce"))
	r.ok(r.kube.Delete(r.ctx(), kube.Named(kube.In(namespace, "persistentvolumeclaims"), "kept")))
	kept, err := r.CreateVolume(r.ctx(), of("kept"))
	r.ok(err)
	claims := kube.In(namespace, "persistentvolumeclaims")
	r.ok(r.kube.Create(r.ctx(), claims, kube.Claim{Meta: kube.Meta{Name: "leaked"}}, nil))
	_, err = r.CreateVolume(r.ctx(), of("leaked")) // this Kubernetes sets no times, so the note is old at once
	r.ok(errors.Join(err, r.kube.Delete(r.ctx(), kube.Named(claims, "leaked"))))
	r.cluster.Eventually("one volume and no note", func() error {
		var notes struct{ Items []kube.ConfigMap }
		left, err := r.ListVolumes(r.ctx(), &csi.ListVolumesRequest{})
		r.ok(errors.Join(err, r.kube.Get(r.ctx(), kube.In(namespace, "configmaps"), &notes)))
		if len(notes.Items) > 0 || len(left.Entries) != 1 || left.Entries[0].Volume.VolumeId != kept.Volume.VolumeId {
			return fmt.Errorf("%v, %v", left, notes)
		}
		return nil
	})
}

func TestRevokedKeyIsRefusedWithItsOwnAdvice(t *testing.T) {
	r := newRig(t)
	a := r.node("a")
	r.cluster.Eventually("the node is revoked and readmitted", func() error {
		return r.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			if _, err = authpb.NewAuthClient(conn).Revoke(ctx, &authpb.RevokeRequest{Name: "a"}); err == nil {
				_, err = authpb.NewAuthClient(conn).Readmit(ctx, &authpb.ReadmitRequest{Name: "a"})
			}
			return err
		})
	})
	var signed struct{ Items []kube.SigningRequest }
	r.ok(r.kube.Get(r.ctx(), kube.SigningRequests, &signed))
	again := kube.SigningRequest{Meta: kube.Meta{Name: "again"}, Spec: signed.Items[0].Spec}
	r.ok(a.cfg.Kube.Create(r.ctx(), kube.SigningRequests, again, nil))
	r.cluster.Eventually("the controller refuses", func() error {
		r.ok(r.kube.Get(r.ctx(), kube.Named(kube.SigningRequests, "again"), &again))
		if why := again.Refused(); why == nil || !strings.Contains(why.Message, "needs a new one") {
			return fmt.Errorf("the status is %v", again.Status)
		}
		return nil
	})
}
