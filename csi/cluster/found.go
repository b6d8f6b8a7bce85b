package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"dfs/csi/kube"
)

const zoneLabel = "topology.kubernetes.io/zone"

// founding is the Job of each install and upgrade. It labels the nodes of the masters, so that each pod finds a folder
// again. Only if no disk and no Secret knows a cluster, it names one node whose master may make one.
type founding struct {
	release
	label     string
	wanted    int
	hasPolicy bool
}

func (f *founding) run(ctx context.Context) error {
	var s site
	var record *kube.Secret
	err := f.until(ctx, "the disks of the nodes", func(ctx context.Context) (err error) {
		// In this order: a founder that has begun shows in the record, or as a master that runs.
		if record, err = f.secret(ctx, recordSecret); err != nil {
			return err
		}
		s = site{id: string(record.Data[idKey]), founder: string(record.Data[founderKey]), runs: healthy(ctx, f.masters, masterPorts)}
		return f.look(ctx, &s)
	})
	if err != nil {
		return err
	}
	p, err := s.plan(f.wanted, f.hasPolicy)
	if _, is := errors.AsType[oldData](err); is {
		return fmt.Errorf("%w.\nTo give up all data and begin anew: helm uninstall, empty the disks, and run 'kubectl delete secret --namespace %s --selector dfs.io/release=%s'", err, f.namespace, f.name)
	}
	switch {
	case err != nil:
	case p.id != s.id:
		f.logger.Info("the disks hold a cluster", "cluster", p.id)
		err = f.set(ctx, record, idKey, p.id)
	case p.founder != s.founder:
		f.logger.Info("the disks are empty, so a master makes a new cluster", "node", p.founder)
		err = f.set(ctx, record, founderKey, p.founder)
	}
	if err != nil {
		return err
	}
	for _, name := range p.add {
		f.logger.Info("a node gets a master", "node", name)
		if err := f.api.Patch(ctx, kube.Named(kube.Nodes, name), kube.Node{Meta: kube.Meta{Labels: map[string]string{f.label: "true"}}}, nil); err != nil {
			return err
		}
	}
	return nil
}

// look adds the labels to a site. It adds the disks too, unless all is as it should be: a node that is down then delays nothing.
func (f *founding) look(ctx context.Context, s *site) error {
	var labelled struct{ Items []kube.Node }
	if err := f.api.Get(ctx, kube.Nodes+"?labelSelector="+url.QueryEscape(f.label+"=true"), &labelled); err != nil {
		return err
	}
	for _, n := range labelled.Items {
		s.labelled = append(s.labelled, n.Name)
	}
	if s.settled(f.wanted) {
		return nil
	}
	pods, err := f.chunkPods(ctx)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		n := storageNode{name: pod.Spec.NodeName}
		if len(pod.Status.InitContainerStatuses) == 0 || json.Unmarshal([]byte(pod.Status.InitContainerStatuses[0].State.Terminated.Message), &n.survey) != nil {
			return fmt.Errorf("the pod %s has not looked at its disks yet; 'kubectl describe pod' says why", pod.Name)
		}
		var node kube.Node
		if err := f.api.Get(ctx, kube.Named(kube.Nodes, n.name), &node); err != nil {
			return err
		}
		n.zone = node.Labels[zoneLabel]
		s.nodes = append(s.nodes, n)
	}
	return nil
}

type chunkPod struct {
	kube.Meta `json:"metadata"`
	Spec      struct{ NodeName string }
	Status    struct {
		InitContainerStatuses []struct {
			State struct{ Terminated struct{ Message string } }
		}
	}
}

// chunkPods returns one pod for each node that should have a chunk server. So Kubernetes has applied selector and taints.
func (f *founding) chunkPods(ctx context.Context) ([]chunkPod, error) {
	var set struct {
		Metadata struct {
			UID        string
			Generation int64
		}
		Status struct{ ObservedGeneration, DesiredNumberScheduled int64 }
	}
	var pods struct{ Items []chunkPod }
	if err := f.api.Get(ctx, "/apis/apps/v1/namespaces/"+f.namespace+"/daemonsets/"+f.name+"-chunk", &set); err != nil {
		return nil, err
	}
	if err := f.api.Get(ctx, kube.In(f.namespace, "pods")+"?labelSelector="+url.QueryEscape("app.kubernetes.io/component=chunk"), &pods); err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(pods.Items, func(p chunkPod) bool { // those of an earlier install may have seen other disks
		return !slices.ContainsFunc(p.Owners, func(o kube.Reference) bool { return o.UID == set.Metadata.UID })
	})
	if set.Status.ObservedGeneration < set.Metadata.Generation || int64(len(own)) != set.Status.DesiredNumberScheduled {
		return nil, fmt.Errorf("the DaemonSet %s-chunk has %d of %d pods; 'kubectl describe daemonset' says why", f.name, len(own), set.Status.DesiredNumberScheduled)
	}
	return own, nil
}

const dialTimeout = 3 * time.Second

// masterAnswers reports whether a master of the release runs, also one that only tries to join.
func (r *release) masterAnswers(ctx context.Context) bool {
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", r.join(nil))
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
}
