package gossip

import (
	"bytes"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate has the methods that memberlist calls, under a lock of its own.
type delegate struct {
	n     *Node
	round uint64 // of the memberlist
}

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.AliveDelegate    = delegate{}
	_ memberlist.MergeDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
)

func (d delegate) NodeMeta(limit int) []byte {
	d.n.mu.Lock()
	defer d.n.mu.Unlock()
	b, err := encodeMeta(d.n.self)
	if err != nil || len(b) > limit {
		// Start has checked it, and only the figures change.
		d.n.logger.Error("gossip: own metadata cannot be sent", "err", err, "bytes", len(b))
		return nil
	}
	return b
}

func (d delegate) NotifyJoin(node *memberlist.Node)   { d.put(node, true) }
func (d delegate) NotifyUpdate(node *memberlist.Node) { d.put(node, true) }
func (d delegate) NotifyLeave(node *memberlist.Node)  { d.put(node, false) }

func (d delegate) put(node *memberlist.Node, alive bool) {
	m, err := decodeMeta(node.Meta)
	if err != nil {
		return // NotifyAlive has refused and logged it
	}
	n := d.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if m.ID == n.self.ID || d.round != n.round { // a timer of an old list may still fire
		return
	}
	r := n.members[m.ID]
	if r == nil {
		if len(n.members) >= membersMax {
			n.logger.Warn("gossip: too many members; this one is ignored", "name", m.Name, "addr", m.Addr)
			return
		}
		r = &record{}
		n.members[m.ID] = r
	}
	m.Alive, m.Gossip = alive, node.Address()
	if r.Sync < SlowSync {
		r.slow = time.Now()
	}
	r.Member, r.round = m, d.round
	if !alive {
		r.died = time.Now()
	}
	n.changes.Wake()
}

// NotifyAlive refuses members of other clusters, and metadata that cannot be decoded.
func (d delegate) NotifyAlive(peer *memberlist.Node) error { return d.accept(peer) }

// NotifyMerge refuses to exchange states with a node that knows members of another cluster.
func (d delegate) NotifyMerge(peers []*memberlist.Node) error {
	for _, p := range peers {
		if err := d.accept(p); err != nil {
			return err
		}
	}
	return nil
}

func (d delegate) accept(peer *memberlist.Node) error {
	m, err := decodeMeta(peer.Meta)
	if err != nil {
		return fmt.Errorf("node %s at %s: %w", peer.Name, peer.Address(), err)
	}
	d.n.mu.Lock()
	defer d.n.mu.Unlock()
	if m.Cluster != d.n.self.Cluster {
		return fmt.Errorf("node %s at %s belongs to cluster %s, this one to %s", m.Name, peer.Address(), m.Cluster, d.n.self.Cluster)
	}
	return nil
}

// NotifyConflict is called if two daemons run with the same data folder, or with a copy of it. A daemon that comes back
// quickly at another address looks the same for a moment.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.n.logger.Error("gossip: two daemons have the same id; unless one has just restarted at another address, a data folder was copied",
		"id", existing.Name, "addr", existing.Address(), "other", other.Address())
}

// dfs sends no messages of its own by gossip.
func (d delegate) NotifyMsg([]byte)                {}
func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d delegate) LocalState(bool) []byte          { return nil }
func (d delegate) MergeRemoteState([]byte, bool)   {}

// logWriter passes memberlist's log to slog, one level lower. A peer that is down is an error to memberlist,
// and an everyday event here.
type logWriter struct{ logger *slog.Logger }

func (w logWriter) Write(line []byte) (int, error) {
	text := bytes.TrimSpace(line)
	say := w.logger.Debug
	if rest, ok := bytes.CutPrefix(text, []byte("[ERR] ")); ok {
		text, say = rest, w.logger.Info
	}
	for _, prefix := range []string{"[WARN] ", "[DEBUG] ", "[INFO] "} {
		text = bytes.TrimPrefix(text, []byte(prefix))
	}
	say(string(text))
	return len(line), nil
}
