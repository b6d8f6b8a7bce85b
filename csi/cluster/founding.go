package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"dfs/csi/kube"
)

// found labels the nodes of the masters by what the disks hold, so that each pod finds a folder again. Only if no disk and no
// Secret knows a cluster, it names one node whose master may make one.
func (o *operator) found(ctx context.Context, v *view) error {
	// The record was read before this: a founder that has begun shows in the record, or as a master that runs.
	s := site{driver: o.driver, id: string(v.record.Data[idKey]), founder: string(v.record.Data[founderKey]), runs: healthy(ctx, o.masters, masterPorts)}
	preselected := v.has(func(n *node) bool { return n.storage == stores })
	for _, n := range v.nodes {
		if n.labelled {
			s.labelled = append(s.labelled, n.name)
		}
		if found := n.chunk.survey(); found != nil && (n.hasData() || n.known || n.labelled || n.storage == stores || n.storage == "" && !preselected) {
			s.nodes = append(s.nodes, storageNode{n.name, n.zone, *found})
		}
	}
	if s.settled(v.wanted) {
		return nil
	}
	if v.unsurveyed != nil {
		return v.unsurveyed
	}
	p, err := s.plan(v.wanted, o.hasPolicy)
	if _, is := errors.AsType[oldData](err); is {
		return fmt.Errorf("%w.\nTo give up all data and begin anew: helm uninstall, empty the disks, and run 'kubectl delete secret --namespace %s --selector dfs.io/release=%s'", err, o.namespace, o.name)
	}
	switch {
	case err != nil:
	case p.id != s.id:
		o.logger.Info("the disks hold a cluster", "cluster", p.id)
		v.record.Data[optInKey] = []byte("true")
		err = o.set(ctx, v.record, idKey, p.id)
	case p.founder != s.founder:
		o.logger.Info("the disks are empty, so a master makes a new cluster", "node", p.founder)
		var names []string
		for _, n := range s.nodes {
			names = append(names, n.name)
		}
		v.record.Data[optInKey], v.record.Data[nodesKey] = []byte("true"), []byte(strings.Join(names, " "))
		err = o.set(ctx, v.record, founderKey, p.founder)
	}
	for _, n := range s.nodes {
		// Without a leader no empty master can join. It would only take the pod of a master whose node comes back.
		if err == nil && slices.Contains(p.add, n.name) && (p.id == "" || s.runs || n.Master != "") {
			err = o.do(ctx, action{placeMaster, &node{name: n.name}})
		}
	}
	return err
}

// foundOnce is found for the Job of the chart 0.3.0, which may read less than the operator.
func (o *operator) foundOnce(ctx context.Context, label string, masters int) error {
	o.driver = strings.TrimSuffix(label, "/"+masterLabel)
	var nodes struct{ Items []*kube.Node }
	if err := o.api.Get(ctx, kube.Nodes, &nodes); err != nil {
		return err
	}
	v, err := o.observe(ctx, nodes.Items)
	if err != nil {
		return err
	}
	v.wanted = masters
	return o.found(ctx, v)
}
