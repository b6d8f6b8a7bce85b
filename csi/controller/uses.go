package controller

import (
	"cmp"
	"slices"
	"time"

	"dfs/csi/kube"
	"dfs/internal/wait"
)

// overdueAfter is how long after the end of its grace period a deleted pod keeps its node's right to a claim.
// A living kubelet has killed the pod by then. The time also covers a difference between clocks.
const overdueAfter = 30 * time.Second

// uses knows which pods use which volumes.
type uses struct {
	pods    kube.Mirror[*kube.Pod]
	claims  kube.Mirror[*kube.Claim]
	volumes kube.Mirror[*kube.Volume]
	changed wait.Kick
}

func newUses(cfg *Config, changed wait.Kick) *uses {
	return &uses{
		changed: changed,
		pods: kube.Mirror[*kube.Pod]{Client: cfg.Kube, Path: kube.Pods, Changed: changed, Logger: cfg.Logger, Keep: func(p *kube.Pod) bool {
			return p.Spec.Node != "" && !p.Ended() && slices.ContainsFunc(p.Spec.Volumes, func(v kube.PodVolume) bool { return claimOf(p, v) != "" })
		}},
		claims: kube.Mirror[*kube.Claim]{Client: cfg.Kube, Path: kube.Claims, Changed: changed, Logger: cfg.Logger, Keep: func(c *kube.Claim) bool {
			return c.Spec.Volume != ""
		}},
		volumes: kube.Mirror[*kube.Volume]{Client: cfg.Kube, Path: kube.Volumes, Changed: changed, Logger: cfg.Logger, Keep: func(v *kube.Volume) bool {
			return v.Spec.CSI.Driver == cfg.Driver
		}},
	}
}

func claimOf(p *kube.Pod, v kube.PodVolume) string {
	if v.Ephemeral != nil {
		return p.Name + "-" + v.Name
	}
	return v.Claim.Name
}

// demand is what Kubernetes wants of one volume.
type demand struct {
	exclusive bool            // it is for one node
	shareable bool            // although it is exclusive, many nodes may have it while all pods only read
	nodes     map[string]*use // that have pods with it
}

// use is the pods of one node that have one volume.
type use struct {
	claim    string
	pods     []*kube.Pod // the oldest first
	writes   bool        // a PersistentVolume of these pods allows it
	writer   bool        // a pod may write
	reader   bool        // a pod has readOnly
	confined bool        // a pod lacks readOnly, so only the admission keeps it from writing to a read-only PersistentVolume
	overdue  bool        // Kubernetes has deleted all these pods, and their node has not confirmed it
}

// wanted returns the demand for each volume that has a claim. It returns nil until the controller knows all objects.
func (u *uses) wanted(now time.Time) map[string]*demand {
	pods, claims, volumes := u.pods.All(), u.claims.All(), u.volumes.All()
	if pods == nil || claims == nil || volumes == nil {
		return nil
	}
	return demands(pods, claims, volumes, now)
}

// bound returns the volume of a claim, or nil. Both must name each other, because a user can write any name into a claim.
func bound(c *kube.Claim, volumes map[string]*kube.Volume) *kube.Volume {
	if v := volumes[c.Spec.Volume]; v != nil && v.Spec.Claim.UID == c.UID {
		return v
	}
	return nil
}

func demands(pods map[string]*kube.Pod, claims map[string]*kube.Claim, volumes map[string]*kube.Volume, now time.Time) map[string]*demand {
	all := map[string]*demand{}
	for _, c := range claims {
		if v := bound(c, volumes); v != nil {
			d := cmp.Or(all[v.Spec.CSI.Handle], &demand{nodes: map[string]*use{}, shareable: true})
			if !slices.Contains(v.Spec.AccessModes, "ReadWriteMany") && !v.OnlyRead() {
				d.exclusive, d.shareable = true, d.shareable && slices.Contains(v.Spec.AccessModes, "ReadOnlyMany")
			}
			all[v.Spec.CSI.Handle] = d
		}
	}
	for _, p := range pods {
		for _, asked := range p.Spec.Volumes {
			c := claims[p.Namespace+"/"+claimOf(p, asked)]
			if c == nil || asked.Ephemeral != nil && !slices.ContainsFunc(c.Owners, func(o kube.Reference) bool { return o.UID == p.UID }) {
				continue
			}
			if v := bound(c, volumes); v != nil {
				all[v.Spec.CSI.Handle].add(p, c, v, asked.Claim.ReadOnly, now)
			}
		}
	}
	for _, d := range all {
		for _, n := range d.nodes {
			slices.SortFunc(n.pods, olderPod)
			n.pods = slices.Compact(n.pods)
		}
	}
	return all
}

func olderPod(a, b *kube.Pod) int {
	return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.Key(), b.Key()))
}

func (d *demand) add(p *kube.Pod, c *kube.Claim, v *kube.Volume, readOnly bool, now time.Time) {
	n := cmp.Or(d.nodes[p.Spec.Node], &use{claim: c.Key(), overdue: true})
	n.claim, n.pods, n.writes = min(n.claim, c.Key()), append(n.pods, p), n.writes || !v.OnlyRead()
	switch {
	case readOnly:
		n.reader = true
	case v.OnlyRead():
		n.confined = true
	default:
		n.writer = true
	}
	n.overdue = n.overdue && !p.Deleted.IsZero() && now.Sub(p.Deleted) > overdueAfter
	d.nodes[p.Spec.Node] = n
}
