package controller

import (
	"context"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"dfs/csi/kube"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
)

const (
	creatingLabel = "dfs.io/creating" // has the name of the driver
	settleEvery   = 3 * time.Second
	abandonAfter  = 3 * time.Minute // the masters work on a call for two minutes at most
)

// creations frees the volumes that never get a PersistentVolume.
//
// The provisioner forgets a volume if it crashes during the creation, and the claim is deleted meanwhile. That volume looks
// like one that an admin has retained. So a ConfigMap notes each creation, until the PersistentVolume exists.
type creations struct {
	cfg     *Config
	masters *masters
}

func (c *creations) path() string { return kube.In(c.cfg.Pod.Namespace, "configmaps") }

// begin notes a creation. It can be repeated.
func (c *creations) begin(ctx context.Context, name, claim string) error {
	if claim == "" {
		return nil
	}
	note := kube.ConfigMap{
		Meta: kube.Meta{Name: "creating-" + name, Labels: map[string]string{creatingLabel: c.cfg.Driver}}, Data: map[string]string{"volume": name, "claim": claim},
	}
	if err := c.cfg.Kube.Create(ctx, c.path(), note, nil); !kube.IsConflict(err) {
		return err
	}
	return nil
}

// run removes the notes of creations that have ended, in one way or the other.
func (c *creations) run(ctx context.Context) {
	for pause := time.Duration(0); wait.For(ctx, pause); pause = settleEvery {
		var notes struct{ Items []kube.ConfigMap }
		_ = c.cfg.Kube.Get(ctx, c.path()+"?labelSelector="+creatingLabel+"%3D"+c.cfg.Driver, &notes) // the mirrors log an outage
		for _, note := range notes.Items {
			name := note.Data["volume"]
			if c.cfg.Kube.Get(ctx, kube.Named(kube.Volumes, name), nil) == nil || time.Since(note.Created) > abandonAfter && c.cancel(ctx, name, note.Data["claim"]) {
				_ = c.cfg.Kube.Delete(ctx, kube.Named(c.path(), note.Name)) // the next round tries again
			}
		}
	}
}

// claimUID matches the end of the name that the provisioner gives a volume.
var claimUID = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// cancel frees the volume of an unfinished creation if its claim is gone, and reports whether it has.
// It asks Kubernetes itself, because a mirror can lag.
func (c *creations) cancel(ctx context.Context, name, claim string) bool {
	namespace, claimName, known := strings.Cut(claim, "/")
	if !known {
		return false
	}
	var now kube.Claim
	err := c.cfg.Kube.Get(ctx, kube.Named(kube.In(namespace, "persistentvolumeclaims"), claimName), &now)
	uid := claimUID.FindString(name)
	if replaced := err == nil && uid != "" && uid != now.UID; !replaced && !kube.IsNotFound(err) {
		return false
	}
	// The creation may have ended meanwhile. Its PersistentVolume then decides what becomes of it.
	if err := c.cfg.Kube.Get(ctx, kube.Named(kube.Volumes, name), nil); !kube.IsNotFound(err) {
		return false
	}
	if _, err := call(ctx, c.masters, volumepb.VolumesClient.DeleteVolume, &volumepb.DeleteVolumeRequest{Name: name}); err != nil {
		c.cfg.Logger.Warn("cannot free an unfinished volume whose claim is gone; trying again", "claim", claim, "err", status.Convert(err).Message())
		return false
	}
	c.cfg.Logger.Info("an unfinished volume is freed, because its claim is gone", "claim", claim)
	return true
}
