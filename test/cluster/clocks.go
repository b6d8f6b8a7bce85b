package cluster

import "time"

// SetClocks puts the wall clocks of daemons ahead, in place of Options.Clocks. The name "client" stands for all clients.
func (c *Cluster) SetClocks(ahead time.Duration, names ...string) {
	for _, name := range names {
		c.ahead.Store(name, ahead)
	}
}

// wall returns the wall clock of a daemon.
func (c *Cluster) wall(name string) func() time.Time {
	return func() time.Time {
		if ahead, set := c.ahead.Load(name); set {
			return time.Now().Add(ahead.(time.Duration))
		}
		return time.Now().Add(c.o.Clocks[name])
	}
}
