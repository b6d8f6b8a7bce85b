package controller

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dfs/proto/volumepb"
)

const (
	// linger is how long an admission outlasts the last pod of its node, unless another node needs the volume.
	// Meanwhile the kubelet unmounts in peace, or starts the next pod.
	linger = 30 * time.Second

	podsMax = 8 // that an admission names
)

// held is an admission that the masters have.
type held struct {
	*volumepb.AdmitRequest
	unused time.Time // since when no pod needs it
}

// plan is what the controller does about one volume, in this order.
type plan struct {
	withdraw []string // nodes
	admit    []*volumepb.AdmitRequest
	waiting  []*use // for holder
	holder   string
}

func (p *plan) changes() bool { return len(p.withdraw)+len(p.admit) > 0 }

// planFor compares the admissions to a volume with its demand, which is nil if it has no claim. It notes in have which are unused.
func planFor(volume string, d *demand, have map[string]*held, now time.Time) (p plan) {
	var chosen map[string]*use
	if d != nil {
		chosen = d.nodes
	}
	shared := d != nil && d.exclusive && d.shareable && readersShare(d, have)
	switch {
	case shared:
		chosen = maps.Clone(d.nodes)
		maps.DeleteFunc(chosen, func(_ string, u *use) bool { return !u.reader })
		p.holder = slices.Min(slices.Collect(maps.Keys(chosen)))
	case d != nil && d.exclusive && len(d.nodes) > 0:
		p.holder = holder(d, have)
		chosen = map[string]*use{p.holder: d.nodes[p.holder]}
	}
	if p.holder != "" {
		for node, u := range d.nodes {
			if chosen[node] == nil && !u.overdue {
				p.waiting = append(p.waiting, u)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(have)) {
		h := have[node]
		if chosen[node] != nil {
			h.unused = time.Time{}
			continue
		}
		h.unused = cmp.Or(h.unused, now)
		if d == nil || len(chosen) > 0 && (d.exclusive && !shared || h.Exclusive) || now.Sub(h.unused) >= linger {
			p.withdraw = append(p.withdraw, node)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(chosen)) {
		u := chosen[node]
		want := &volumepb.AdmitRequest{Volume: volume, Node: node, ReadOnly: !u.writes || shared, Exclusive: d.exclusive && !shared, Claim: u.claim}
		if h := have[node]; h != nil && h.ReadOnly && u.confined {
			want.ReadOnly = true // its pods share one mount, so the plugin refuses a writer that comes later
		}
		for _, pod := range u.pods[:min(len(u.pods), podsMax)] {
			want.Pods = append(want.Pods, pod.Name)
		}
		if h := have[node]; h == nil || h.ReadOnly != want.ReadOnly || h.Exclusive != want.Exclusive || h.Claim != want.Claim || !slices.Equal(h.Pods, want.Pods) {
			at := len(p.admit)
			if h != nil && h.Exclusive { // it bars all others until it has changed
				at = 0
			}
			p.admit = slices.Insert(p.admit, at, want)
		}
	}
	return p
}

// readersShare reports whether a claim with ReadWriteOnce and ReadOnlyMany is in its second mode now. Pods that run keep
// their mode: a writer waits for the readers, and readers on other nodes wait for the writer.
func readersShare(d *demand, have map[string]*held) bool {
	readers, writers := false, false
	for node, u := range d.nodes {
		switch h := have[node]; {
		case u.overdue:
		case h != nil && h.ReadOnly && u.reader:
			return true
		case h != nil && !h.ReadOnly && h.unused.IsZero() && len(d.nodes) == 1:
			return false // fewer rights would end the sessions of its readers, and nobody waits for that
		default:
			readers, writers = readers || u.reader, writers || u.writer
		}
	}
	return readers && !writers
}

// holder chooses the one node of a volume. The node that has it keeps it, until all its pods are overdue.
func holder(d *demand, have map[string]*held) string {
	rank := func(node string) (r int) {
		if d.nodes[node].overdue {
			r += 2
		}
		if have[node] == nil {
			r++
		}
		return r
	}
	return slices.MinFunc(slices.Collect(maps.Keys(d.nodes)), func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), olderPod(d.nodes[a].pods[0], d.nodes[b].pods[0]))
	})
}
