package driver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/csi/kube"
)

// sh runs commands in a folder. This process serves the mounts, so it must not wait for them itself.
func sh(dir, commands string) (string, error) {
	out, err := exec.Command("sh", "-ec", `cd "$0"; `+commands, dir).CombinedOutput()
	return strings.Join(strings.Fields(string(out)), " "), err
}

func (r *rig) prints(dir, commands, want string) {
	r.t.Helper()
	if got, err := sh(dir, commands); err != nil || got != want {
		r.t.Errorf("%s: %q (%v), want %q", commands, got, err, want)
	}
}

func (r *rig) fails(dir, commands, want string) {
	r.t.Helper()
	if got, err := sh(dir, commands); err == nil || !strings.Contains(got, want) {
		r.t.Errorf("%s: %q (%v), want a failure with %q", commands, got, err, want)
	}
}

func (r *rig) refused(err error, code codes.Code, text string) {
	r.t.Helper()
	if s := status.Convert(err); s.Code() != code || !strings.Contains(s.Message(), text) {
		r.t.Errorf("got %v, want %v with %q", err, code, text)
	}
}

func TestVolumeHasItsExactSizeGrowsAndIsCopied(t *testing.T) {
	r := newRig(t)
	a := r.node("a")
	v := r.claim(request("data", 1<<20, nil), "ReadWriteOnce")
	dir := a.start("writer", "data", v, "")
	r.fails(dir, "head -c 2000000 /dev/urandom >f", "quota")
	r.prints(dir, "sync f; wc -c <f; df -B1 --output=size . | tail -1", "1048576 1048576")
	_, err := r.ControllerExpandVolume(r.ctx(), &csi.ControllerExpandVolumeRequest{VolumeId: v.VolumeId, CapacityRange: &csi.CapacityRange{RequiredBytes: 4 << 20}})
	r.ok(err)
	r.prints(dir, "echo old >g; sync g", "")
	stats, err := a.NodeGetVolumeStats(r.ctx(), &csi.NodeGetVolumeStatsRequest{VolumeId: v.VolumeId, VolumePath: dir})
	if r.ok(err); stats.Usage[0].Total != 4<<20 || stats.Usage[0].Used != 1<<20+4 {
		t.Errorf("usage: %v", stats)
	}

	snapshot, err := r.CreateSnapshot(r.ctx(), &csi.CreateSnapshotRequest{Name: "noon", SourceVolumeId: v.VolumeId})
	r.ok(err)
	r.prints(dir, "echo new >g", "")
	clone, restore, view := request("clone", 4<<20, nil), request("restore", 4<<20, nil), request("view", 4<<20, nil)
	clone.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: v.VolumeId}}}
	restore.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: snapshot.Snapshot.SnapshotId}}}
	view.VolumeContentSource, view.VolumeCapabilities[0].AccessMode.Mode = restore.VolumeContentSource, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	sum, err := sh(dir, "cksum f")
	r.ok(err)
	r.prints(a.start("cloned", "clone", r.claim(clone, "ReadWriteOnce"), ""), "cat g; cksum f; echo mine >g", "new "+sum)
	r.prints(a.start("restored", "restore", r.claim(restore, "ReadWriteOnce"), ""), "cat g; cksum f; echo mine >g", "old "+sum)
	viewed := a.start("viewer", "view", r.claim(view, "ReadOnlyMany"), "2000")
	r.prints(viewed, "cat g; cksum f", "old "+sum)
	r.fails(viewed, "touch h", "Read-only")
	r.prints(dir, "cat g", "new")

	reader, err := a.mount(r.ctx(), v, "reader", "", true)
	r.ok(err)
	r.fails(reader, "touch h", "Read-only")
}

func TestOldNodeIsFencedBeforeTheNewOneWrites(t *testing.T) {
	r := newRig(t)
	a, b := r.node("a"), r.node("b")
	v := r.claim(request("data", 1<<20, nil), "ReadWriteOnce")
	old := a.start("old", "data", v, "")
	_, err := b.mount(r.within(5*time.Second), v, "none", "", false)
	r.refused(err, codes.FailedPrecondition, "has not admitted the node b")

	r.ok(r.schedule("new", "data", "b"))
	r.awaitEvent("new", "the pod old on the node a has it")
	r.stop()
	r.cfg.Token = nil // its keys are in the Secret
	r.startController()
	r.prints(old, "echo unsynced >f", "")
	r.ok(r.deletePod("old"))
	dir, err := b.mount(r.ctx(), v, "new", "", false)
	r.ok(err)
	r.prints(dir, "cat f; echo secret >g", "unsynced")
	r.fails(old, "echo late >>f; sync f", "")
	r.fails(old, "cat g", "")
	r.prints(dir, "cat f", "unsynced")

	r.ok(r.deletePod("new"))
	r.prints(a.start("back", "data", v, ""), "cat g", "secret")
}

func TestGroupOfAPodChangesOnlyTheTopUnlessTheClassAsks(t *testing.T) {
	r := newRig(t)
	a := r.node("a")
	for scope, want := range map[string]string{"top": "2000 0 700 0 600 0 777", " Tree": "2000 2000 2770 2000 660 2000 777"} {
		name := strings.TrimSpace(scope)
		v := r.claim(request(name, 1<<20, map[string]string{"FSGroup": scope}), "ReadWriteMany")
		r.prints(a.start("root-"+name, name, v, ""), "umask 77; mkdir d; touch d/f; ln -s /etc/passwd d/link", "")
		dir := a.start("user-"+name, name, v, "2000")
		r.prints(dir, "stat -c %g .; stat -c '%g %a' d d/f d/link", want)
		r.prints(dir, "setpriv --reuid 1000 --regid 1000 --groups 2000 touch mine; stat -c '%u %g' mine", "1000 2000")
	}
}

func TestFolderThatExistsIsMountedAndNeverRemoved(t *testing.T) {
	r := newRig(t)
	a, fs := r.node("a"), r.cluster.Client()
	for _, dir := range []string{"/k8s/sets/cats", "/private"} {
		_, err := fs.MkdirAll(t.Context(), dfs.Cred{}, dir, 0o755)
		r.ok(errors.Join(err, fs.WriteFile(t.Context(), dfs.Cred{}, dir+"/f", []byte(dir), 0o644)))
	}
	r.ok(r.bind("cats", "/sets/cats", "ReadOnlyMany"))
	dir := a.start("reader", "cats", &csi.Volume{VolumeId: "/sets/cats"}, "")
	r.prints(dir, "cat f", "/k8s/sets/cats")
	r.fails(dir, "touch g", "Read-only")
	_, err := r.DeleteVolume(r.ctx(), &csi.DeleteVolumeRequest{VolumeId: "/sets/cats"})
	r.refused(err, codes.InvalidArgument, "only mounts it")

	r.ok(errors.Join(r.bind("outside", "/../private", "ReadWriteMany"), r.schedule("curious", "outside", "a")))
	r.awaitEvent("curious", "cannot get the claim shop/outside")
}

func TestRefusalsSayWhatToDo(t *testing.T) {
	r := newRig(t)
	for key, value := range map[string]string{"polcy": "ec=4+2", "policy": "ec=99", "files": "many", "trash": "soon", "schedule": "often", "fsGroup": "all", "writeRate": "fast", "operationsRate": "1.5"} {
		_, err := r.CreateVolume(r.ctx(), request("wrong", 1<<20, map[string]string{key: value}))
		r.refused(err, codes.InvalidArgument, key)
	}
	nfs := request("nfs", 1<<20, nil)
	nfs.VolumeCapabilities[0].GetMount().MountFlags = []string{"nfsvers=4"}
	_, err := r.CreateVolume(r.ctx(), nfs)
	r.refused(err, codes.InvalidArgument, "mountOptions")
	block := request("block", 1<<20, nil)
	block.VolumeCapabilities[0].AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	_, err = r.CreateVolume(r.ctx(), block)
	r.refused(err, codes.InvalidArgument, "volumeMode")
	if left, err := r.ListVolumes(r.ctx(), &csi.ListVolumesRequest{}); err != nil || len(left.Entries) > 0 {
		t.Errorf("refused claims have left %v (%v)", left, err)
	}

	r.cluster.Kill(r.cluster.Leader())
	_, err = r.CreateVolume(r.within(5*time.Second), request("silent", 1<<20, nil))
	r.refused(err, codes.Unavailable, "run 'dfs status'")
}

func TestOnlyTheNodePluginGetsACertificate(t *testing.T) {
	r := newRig(t)
	a := r.node("a")
	r.cluster.Eventually("the node has its certificate", func() error { _, err := os.Stat(filepath.Join(a.cfg.StateDir, "node.pem")); return err })
	var signed struct{ Items []kube.SigningRequest }
	r.ok(r.kube.Get(r.ctx(), kube.SigningRequests, &signed))
	for want, c := range map[string]*kube.Client{"only system:serviceaccount:dfs:node": r.server.Client("shop:default", "a"), "names no node": r.server.Client("dfs:node", "")} {
		asked := kube.SigningRequest{Meta: kube.Meta{GenerateName: "other-"}, Spec: signed.Items[0].Spec}
		r.ok(c.Create(r.ctx(), kube.SigningRequests, asked, &asked))
		r.cluster.Eventually("the controller refuses", func() error {
			r.ok(c.Get(r.ctx(), kube.Named(kube.SigningRequests, asked.Name), &asked))
			if why := asked.Refused(); why == nil || !strings.Contains(why.Message, want) || len(asked.Status.Certificate) > 0 {
				return fmt.Errorf("the status is %v", asked.Status)
			}
			return nil
		})
	}
}

func TestReplacedControllerFencesNobody(t *testing.T) {
	r := newRig(t)
	a, b := r.node("a"), r.node("b")
	v := r.claim(request("data", 1<<20, nil), "ReadWriteOnce")
	dir := a.start("old", "data", v, "")
	r.giveLease("another")
	r.ok(errors.Join(r.deletePod("old"), r.schedule("new", "data", "b")))
	_, err := b.mount(r.within(5*time.Second), v, "new", "", false)
	r.refused(err, codes.FailedPrecondition, "has not admitted the node b")
	r.prints(dir, "echo still mine >f; sync f", "")

	r.giveLease("")
	dir, err = b.mount(r.ctx(), v, "new", "", false)
	r.ok(err)
	r.prints(dir, "cat f", "still mine")
}

func TestVolumesOfOneFolderKeepTheirOwnRights(t *testing.T) {
	r := newRig(t)
	a, fs, v := r.node("a"), r.cluster.Client(), &csi.Volume{VolumeId: "/models"}
	_, err := fs.MkdirAll(t.Context(), dfs.Cred{}, "/k8s/models", 0o755)
	r.ok(errors.Join(err, r.bind("write", "/models", "ReadWriteMany"), r.bind("read", "/models#team", "ReadOnlyMany")))
	r.prints(a.start("writer", "write", v, ""), "echo weights >f", "")
	labelled := a.start("reader", "read", &csi.Volume{VolumeId: "/models#team"}, "")
	r.prints(labelled, "cat f", "weights")
	r.fails(labelled, "touch g", "Read-only")

	a.mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	_, err = a.mount(r.ctx(), v, "same-handle", "", false)
	r.refused(err, codes.FailedPrecondition, "this pod needs it read-only")
	a.claimed = "write" // as with [ReadOnlyMany, ReadWriteMany], of which the kubelet passes the first
	_, err = a.mount(r.ctx(), &csi.Volume{VolumeId: "/models#team"}, "late-writer", "", false)
	r.refused(err, codes.FailedPrecondition, "this pod needs it writable")
	a.options = []string{"root-squash"}
	_, err = a.mount(r.ctx(), v, "squashed", "", false)
	r.refused(err, codes.AlreadyExists, "its own volumeHandle")

	r.claim(request("data", 1<<20, nil), "ReadWriteOnce")
	r.ok(errors.Join(r.bind("inner", "/data/x", "ReadWriteMany"), r.schedule("inner", "inner", "a")))
	r.awaitEvent("inner", "lies in the volume of a claim")
}
