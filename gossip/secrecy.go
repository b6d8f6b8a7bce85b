package gossip

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"dfs/internal/wait"
)

// Secrecy says how the members of a cluster protect their gossip.
type Secrecy struct {
	Key      []byte // 32 bytes for AES-256-GCM, the same for all members; nil: this member has none yet
	Required bool   // members need the key
}

// Members learn of a new protection at slightly different times. So each passes through a mixed state, in which it
// understands both.
type protection int

const (
	clearText protection = iota // sends clear text, and also understands the key
	mixed                       // encrypts, and also understands clear text
	closed                      // encrypts, and understands nothing else
)

const (
	mixedFor   = 10 * time.Second
	renewedFor = 5 * time.Second // then members that a new memberlist has not met count as dead
)

// state is the protection of a node, with its keys.
type state struct {
	protection
	key, old []byte
}

func (s Secrecy) state() state {
	if s.Required && s.Key != nil {
		return state{protection: closed, key: s.Key}
	}
	return state{key: s.Key}
}

func (s state) equal(t state) bool {
	return s.protection == t.protection && bytes.Equal(s.key, t.key) && bytes.Equal(s.old, t.old)
}

// towards returns the next state on the way to another one.
func (s state) towards(want state) state {
	same := bytes.Equal(s.key, want.key)
	if want.protection == clearText && s.protection != closed || s.protection == mixed && same {
		return want
	}
	next := state{protection: mixed, key: want.key}
	if !same {
		next.old = s.key
	}
	if next.key == nil {
		next.key, next.old = next.old, nil
	}
	return next
}

// configure sets the keys and rules of memberlist.
func (s state) configure(mc *memberlist.Config) (err error) {
	mc.GossipVerifyIncoming, mc.GossipVerifyOutgoing = s.protection == closed, s.protection != clearText
	if s.key == nil {
		return nil
	}
	var old [][]byte
	if s.old != nil {
		old = append(old, s.old)
	}
	mc.Keyring, err = memberlist.NewKeyring(old, s.key)
	return err
}

// Protect changes how the node protects its gossip. It returns at once, and costs nothing if nothing has changed.
func (n *Node) Protect(s Secrecy) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if want := s.state(); !n.want.equal(want) {
		n.want = want
		n.protect.Wake()
	}
}

// protectLoop brings the node to the wanted protection, step by step.
func (n *Node) protectLoop(ctx context.Context) {
	for ctx.Err() == nil {
		n.mu.Lock()
		have, want, since := n.have, n.want, n.renewed
		n.mu.Unlock()
		if have.equal(want) {
			n.protect.Wait(ctx, time.Hour)
			continue
		}
		if rest := mixedFor - time.Since(since); have.protection == mixed && rest > 0 {
			wait.For(ctx, rest)
			continue
		}
		if err := n.renew(have.towards(want)); err != nil {
			n.logger.Error("gossip cannot change its encryption; trying again", "err", err)
			wait.For(ctx, mixedFor)
		}
	}
}

// renew replaces memberlist, which cannot change its rules while it runs. Other members see a restart of about a
// millisecond.
func (n *Node) renew(s state) error {
	n.mu.Lock()
	n.round++
	d, old := delegate{n, n.round}, n.list
	n.mu.Unlock()
	if old != nil {
		if err := old.Shutdown(); err != nil {
			return fmt.Errorf("gossip: %w", err)
		}
	}
	mc, ready := listConfig(n.cfg), make(chan struct{})
	defer close(ready)
	mc.Transport = lasting{n.cfg.Transport, ready}
	mc.Delegate, mc.Events, mc.Alive, mc.Merge, mc.Conflict = d, d, d, d, d
	if err := s.configure(mc); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	list, err := memberlist.Create(mc)
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	n.mu.Lock()
	n.list, n.have, n.renewed = list, s, time.Now()
	n.mu.Unlock()
	n.kick.Wake()
	return nil
}

// current returns the memberlist in use.
func (n *Node) current() *memberlist.Memberlist {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.list
}

// lasting is a transport that does not end with its memberlist.
//
// It delivers nothing until memberlist.Create has returned. News of this member's former list could else overtake the new
// list's own first word. That list would count itself as dead, forget itself, and panic at the next update.
type lasting struct {
	Transport
	ready <-chan struct{}
}

var _ memberlist.NodeAwareTransport = lasting{}

func (lasting) Shutdown() error { return nil }

func (l lasting) PacketCh() <-chan *memberlist.Packet {
	<-l.ready
	return l.Transport.PacketCh()
}

func (l lasting) StreamCh() <-chan net.Conn {
	<-l.ready
	return l.Transport.StreamCh()
}

func (l lasting) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return l.WriteTo(b, to.Addr)
}

func (l lasting) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return l.DialTimeout(to.Addr, timeout)
}
