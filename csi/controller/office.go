package controller

import (
	"context"
	"errors"

	"dfs/csi/kube"
)

// office says whether this controller is the only one.
//
// Kubernetes replaces the controller of a node that it cannot reach, and the old one may still reach the masters. With its old
// copy of the pods it would fence the nodes that the new one admits. Kubernetes deletes the old pod before it makes the new one.
type office struct {
	kube *kube.Client
	pod  kube.Reference
}

// held returns nil if Kubernetes confirms just now that it has not deleted the controller's pod.
func (o office) held(ctx context.Context) error {
	var pod kube.Pod
	if err := o.kube.Get(ctx, kube.Named(kube.In(o.pod.Namespace, "pods"), o.pod.Name), &pod); err != nil {
		return err
	}
	if !pod.Deleted.IsZero() || pod.Ended() {
		return errors.New("another controller takes the place of this one")
	}
	return nil
}
