package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs"
	"dfs/csi/kube"
	"dfs/proto/adminpb"
)

func readyPod() *pod {
	p := &pod{}
	p.Status.Conditions = []kube.Condition{{Type: "Ready", Status: "True"}}
	p.Status.InitContainerStatuses = make([]containerStatus, 1)
	p.Status.InitContainerStatuses[0].State.Terminated.Message = "{}"
	return p
}

// pool is a healthy cluster on four storage nodes, of which d has no master.
type pool struct {
	*view
	a, b, c, d *node
}

func newPool() pool {
	v := &view{wanted: 3, optIn: true, status: &adminpb.StatusReply{Leader: "a", Groups: []*adminpb.Group{{Layout: uint32(dfs.DefaultLayout)}}}}
	for _, name := range []string{"a", "b", "c", "d"} {
		n := &node{name: name, known: true, ready: true, storage: stores, guarded: true, guard: readyPod(), chunk: readyPod()}
		n.server = &adminpb.Server{Name: name, State: dfs.ServerUp.String(), Groups: 9}
		if v.nodes = append(v.nodes, n); name != "d" {
			n.labelled, n.master, n.member = true, readyPod(), &adminpb.Master{Name: name, Alive: true}
			v.status.Masters = append(v.status.Masters, n.member)
		}
	}
	return pool{v, v.nodes[0], v.nodes[1], v.nodes[2], v.nodes[3]}
}

func (p pool) dies(n *node) {
	n.ready, n.member.Alive, n.server.State, n.server.Groups, p.unwell = false, false, dfs.ServerDown.String(), 0, "SERVER_DOWN"
}

func (p pool) hadSingleCopies(bytes *uint64) {
	p.status.Groups[0].Layout, p.status.Servers = 1<<3, []*adminpb.Server{p.a.server, p.b.server, p.c.server, p.d.server}
	p.learn(p.status, &adminpb.RestartTurnReply{SingleBytes: bytes})
}

func (n *node) drain() { n.cordoned, n.guard = true, nil }

func TestRulesOfTheOperator(t *testing.T) {
	empty := []containerStatus{{}}
	empty[0].LastState.Terminated.ExitCode = exitEmpty
	for name, c := range map[string]struct {
		change func(pool)
		want   string
	}{
		"healthy":                           {func(pool) {}, "one of 4 may go"},
		"all cordoned":                      {func(p pool) { p.a.cordoned, p.b.cordoned, p.c.cordoned, p.d.cordoned = true, true, true, true }, "one of 4 may go"},
		"a repair":                          {func(p pool) { p.unwell, p.a.cordoned = "REPAIRING", true }, "a: DrainWaits"},
		"no leader":                         {func(p pool) { p.status, p.unwell, p.d.guard = nil, "none", nil }, "d: add the guard"},
		"a reboot":                          {func(p pool) { p.a.drain() }, "a: stop the master for a drain"},
		"a drained server still runs":       {func(p pool) { p.d.drain() }, ""},
		"a master dies during a drain":      {func(p pool) { p.a.drain(); p.dies(p.b) }, ""},
		"cordoned before the operator came": {func(p pool) { p.a.drain(); p.a.guarded = false }, "a: add the guard"},
		"a second drain":                    {func(p pool) { p.a.drain(); p.b.cordoned = true }, "a: remove the master, a: run no master, a: move the data away, b: DrainWaits"},
		"evacuated": {func(p pool) {
			p.d.drain()
			p.d.evacuating, p.d.server = true, &adminpb.Server{State: dfs.ServerDrain.String()}
		}, "one of 3 may go"},
		"uncordoned":               {func(p pool) { p.d.evacuating, p.d.server.State = true, dfs.ServerDrain.String() }, "d: use the chunk server again, one of 4 may go"},
		"an admin drains a server": {func(p pool) { p.d.server.State = dfs.ServerDrain.String() }, "one of 4 may go"},
		"single copies":            {func(p pool) { p.hadSingleCopies(new(uint64(1))); p.d.cordoned = true }, "d: move the data away, d: DrainWaits"},
		"uncounted single copies":  {func(p pool) { p.hadSingleCopies(nil); p.d.cordoned = true }, "d: DrainWaits"},
		"deleted single copies":    {func(p pool) { p.hadSingleCopies(new(uint64)); p.d.cordoned = true }, "one of 4 may go"},
		"a refused move":           {func(p pool) { p.d.cordoned, p.d.evacuating = true, true }, "d: use the chunk server again, one of 4 may go"},
		"briefly dead":             {func(p pool) { p.dies(p.a) }, ""},
		"long dead":                {func(p pool) { p.dies(p.a); p.a.lost = true }, "a: remove the master, a: run no master"},
		"deleted, without a spare": {func(p pool) { p.dies(p.a); p.a.deleted, p.a.guard, p.d.ready = true, nil, false }, "a: remove the chunk server, a: MasterStays"},
		"new disks": {func(p pool) {
			p.dies(p.a)
			p.a.master.Status.ContainerStatuses, p.a.chunk.Status.ContainerStatuses = empty, empty
		}, "a: remove the chunk server"},
		"fewer masters, without the leader's node": {func(p pool) { p.wanted, p.shrinks, p.a.cordoned = 1, true, true }, "a: remove the master, a: run no master, a: DrainWaits"},
		"retired beside a dead master":             {func(p pool) { p.dies(p.b); p.a.storage = retires }, "a: move the data away"},
		"a Node object is made again":              {func(p pool) { p.a.labelled, p.a.storage = false, "" }, "a: run a master, a: store data"},
		"a new node":                               {func(p pool) { *p.d = node{name: "d", chunk: readyPod()} }, "d: store no data, one of 3 may go"},
		"a new node of an old install":             {func(p pool) { *p.d, p.optIn = node{name: "d", chunk: readyPod()}, false }, "d: store data, one of 3 may go"},
		"a node is back with an old survey":        {func(p pool) { *p.d = node{name: "d", chunk: readyPod(), registered: time.Now()} }, "d: look at the disks again, one of 3 may go"},
		"more masters":                             {func(p pool) { p.wanted = 5 }, "d: run a master"},
		"fewer replicas":                           {func(p pool) { p.wanted = 1 }, "one of 4 may go"},
		"an admin wants fewer masters":             {func(p pool) { p.wanted, p.shrinks = 1, true }, "b: remove the master, b: run no master"},
	} {
		p := newPool()
		c.change(p)
		d := p.decide()
		var got []string
		for _, a := range d.actions {
			got = append(got, a.node.name+": "+string(a.verb))
		}
		for _, n := range d.notices {
			got = append(got, n.node+": "+n.reason)
		}
		if d.closed == "" {
			got = append(got, fmt.Sprintf("one of %d may go", d.guards))
		}
		if text := strings.Join(got, ", "); text != c.want {
			t.Errorf("%s: got %q, want %q", name, text, c.want)
		}
	}
}
