package rpc

import (
	"fmt"
	"net"
	"sync"
	"syscall"
)

// connections counts the connections to a server. So no machine can use up the memory and the file descriptors of the
// process, and lock the other ones out.
type connections struct {
	all  int // at most
	each int // of one machine, at most

	mu    sync.Mutex
	total int
	hosts map[string]int
}

// Each connection that is in use costs some 100 KiB of buffers.
const hostConnectionsMax = 4096

func newConnections() *connections {
	all := 1 << 20
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err == nil {
		all = int(min(files.Cur/4*3, 1<<20))
	}
	return &connections{all: all, each: min(all/2, hostConnectionsMax), hosts: map[string]int{}}
}

// enter admits a connection. leave has to follow at its end, and counts once.
func (c *connections) enter(from net.Addr) (leave func(), err error) {
	host := hostOf(from)
	if err := c.add(host); err != nil {
		return nil, fmt.Errorf("rpc: refused a connection from %v: %w", from, err)
	}
	return sync.OnceFunc(func() { c.remove(host) }), nil
}

func (c *connections) add(host string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.total >= c.all || c.hosts[host] >= c.each {
		return fmt.Errorf("it has %d, and this process %d", c.hosts[host], c.total)
	}
	c.total++
	c.hosts[host]++
	return nil
}

func (c *connections) remove(host string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total--
	if c.hosts[host]--; c.hosts[host] == 0 {
		delete(c.hosts, host)
	}
}
