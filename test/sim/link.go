package sim

import "time"

// linkFault is how a link between two hosts half works.
type linkFault int

const (
	sound      linkFault = iota
	rejects              // a firewall answers each packet with a reset
	dropsLarge           // its MTU is smaller than the hosts think
)

const (
	mtu = 1400
	// userTimeout is the TCP_USER_TIMEOUT of dfs: the kernel ends a connection whose bytes stay unacknowledged for so long.
	userTimeout = 4 * time.Second
)

// breakLink sets the fault of the link from one host to another.
func (n *network) breakLink(from, to string, f linkFault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.broken[[2]string{from, to}] = f
	for c := range n.conns {
		if f == rejects && c.host == from && c.peer == to {
			c.reset()
		}
	}
}

// dropIfLarge loses a write that does not fit through the link. TCP delivers in order, so all later bytes are lost too.
func (c *conn) dropIfLarge(bytes int) {
	if bytes <= mtu {
		return
	}
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	if c.n.broken[[2]string{c.host, c.peer}] == dropsLarge {
		c.out.change(func() { c.out.deaf = true })
		time.AfterFunc(userTimeout, c.reset)
	}
}
