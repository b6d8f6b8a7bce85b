package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"dfs/csi/kube"
)

// demand is what the scheduler counts of a pod's spec.
type demand struct {
	Containers, InitContainers []struct {
		RestartPolicy string
		Resources     struct{ Requests, Limits map[string]kube.Quantity }
	}
	Resources struct{ Requests map[string]kube.Quantity }
	Overhead  map[string]kube.Quantity
}

// of returns how much of a resource the pod needs. Init containers run one by one, beside the sidecars before them.
func (d *demand) of(resource string) float64 {
	var running, starting float64
	for i, c := range slices.Concat(d.InitContainers, d.Containers) {
		need := cmp.Or(c.Resources.Requests[resource], c.Resources.Limits[resource]).Value()
		if starting = max(starting, running+need); i >= len(d.InitContainers) || c.RestartPolicy == "Always" {
			running += need
		}
	}
	return max(starting, d.Resources.Requests[resource].Value()) + d.Overhead[resource].Value()
}

// successorHasRoom returns an error if the next pod requests more than this one, and the node lacks that. With its priority,
// the pod would preempt those of users.
func (d *daemon) successorHasRoom(ctx context.Context, next *demand, node *kube.Node) error {
	ctx, cancel := context.WithTimeout(ctx, kubernetesTimeout)
	defer cancel()
	var pods struct {
		Items []struct {
			Metadata kube.Meta
			Spec     demand
		}
	}
	here := url.QueryEscape("spec.nodeName=" + node.Name + ",status.phase!=Succeeded,status.phase!=Failed")
	if err := d.api.Get(ctx, kube.Pods+"?fieldSelector="+here, &pods); err != nil && !isShutOut(err) {
		return err
	}
	for _, resource := range []string{"cpu", "memory"} {
		all := node.Status.Allocatable[resource].Value()
		own, free := 0.0, all
		for _, p := range pods.Items {
			if m := p.Metadata; m.Namespace == d.namespace && m.Labels[instanceLabel] == d.name && m.Labels[componentLabel] == d.kind.component {
				own = p.Spec.of(resource)
			} else {
				free -= p.Spec.of(resource)
			}
		}
		const rounding = 1e-6
		if all > 0 && next.of(resource) > max(own, free)+rounding {
			return fmt.Errorf("the next pod requests more %s than the node has free: move other pods away, or lower the request", resource)
		}
	}
	return nil
}
