package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// site is what the operator knows while no leader answers it.
type site struct {
	id, founder string // of the record
	driver      string
	runs        bool     // a master knows a leader
	labelled    []string // nodes of masters
	nodes       []storageNode
}

// storageNode is a node with a chunk server.
type storageNode struct {
	name, zone string
	survey
}

// plan is what the operator does then: the record that it wants, and the nodes that get the label.
type plan struct {
	id, founder string
	add         []string
}

// oldData is a refusal that protects a cluster.
type oldData struct{ error }

const copiesDefault = 3

func (s *site) settled(masters int) bool { return s.runs && len(s.labelled) >= masters }

func (s *site) plan(masters int, hasPolicy bool) (p plan, err error) {
	p = plan{id: s.id, founder: s.founder}
	if s.settled(masters) {
		return p, nil
	}
	if p.id, err = s.cluster(); err != nil {
		return p, oldData{err}
	}
	var held []string
	for _, n := range s.nodes {
		if n.Master != "" {
			held = append(held, fmt.Sprintf("%s (last written %s)", n.name, n.Written.Format(time.RFC3339)))
		}
	}
	fresh := p.id == "" && !s.runs
	switch {
	case p.id != "" && !s.runs && len(held) == 0:
		return p, oldData{fmt.Errorf("no node has the folder of a master of cluster %s. Bring back those nodes and their disks, correct cluster.masterDir, or restore a backup of the metadata", p.id)}
	case len(held) > masters && len(s.labelled) < masters:
		// The admin chooses, because a wrong clock or a copied folder could make old metadata look new.
		return p, fmt.Errorf("%s have the folder of a master, but cluster.masters is %d. If all were written until the end, raise it. Otherwise give the newest %[2]d nodes the label %s/master=true: the other masters were removed", strings.Join(held, ", "), masters, s.driver)
	case len(s.nodes) < masters || fresh && !hasPolicy && len(s.nodes) < copiesDefault:
		return p, fmt.Errorf("%d nodes can run a chunk server, which is too few: add nodes, or check cluster.nodeSelector, cluster.tolerations and the nodes' label %s/storage. To try dfs on one node, use --set cluster.masters=1,cluster.policy=copies=1", len(s.nodes), s.driver)
	}
	p.add = s.choose(masters)
	if all := slices.Concat(s.labelled, p.add); fresh && p.founder == "" {
		i := slices.IndexFunc(s.nodes, func(n storageNode) bool { return slices.Contains(all, n.name) })
		if i < 0 {
			return p, fmt.Errorf("%s have the label of a master, but no chunk server: take the label away", strings.Join(all, ", "))
		}
		p.founder = s.nodes[i].name
	} else if fresh && !slices.Contains(all, p.founder) {
		return p, oldData{fmt.Errorf("the node %s may have made the cluster, and has no master now: bring it back", p.founder)}
	}
	return p, nil
}

// cluster returns the one cluster that the record and the disks know; empty: there surely is none.
func (s *site) cluster() (string, error) {
	id, where := s.id, "the Secret"
	var trouble error
	for _, n := range s.nodes {
		for _, found := range append([]string{n.Master}, n.Chunks...) {
			if id == "" {
				id, where = found, "the node "+n.name
			} else if found != "" && found != id {
				return "", fmt.Errorf("%s has cluster %s, but the node %s has a folder of cluster %s. Correct cluster.disks, or leave out that node by cluster.nodeSelector", where, id, n.name, found)
			}
		}
		if n.Trouble != "" {
			trouble = fmt.Errorf("the node %s may have data of a cluster: %s", n.name, n.Trouble)
		}
	}
	if id == "" {
		return "", trouble
	}
	return id, nil
}

// choose returns more nodes for masters: first those with a master's folder, then those in the zones with the fewest masters.
func (s *site) choose(masters int) (add []string) {
	inZone := map[string]int{}
	var free []storageNode
	for _, n := range s.nodes {
		if slices.Contains(s.labelled, n.name) {
			inZone[n.zone]++
		} else {
			free = append(free, n)
		}
	}
	for len(s.labelled)+len(add) < masters && len(free) > 0 {
		slices.SortFunc(free, func(a, b storageNode) int {
			return cmp.Or(cmp.Compare(b.Master, a.Master), cmp.Compare(inZone[a.zone], inZone[b.zone]), cmp.Compare(a.name, b.name))
		})
		inZone[free[0].zone]++
		add, free = append(add, free[0].name), free[1:]
	}
	return add
}
