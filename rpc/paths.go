package rpc

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/auth"
)

// Apart returns a new connection that no other call shares, and that the caller closes. It is for tests of the network:
// a packet that is lost again and again holds up all later calls of its connection. id 0 means any master. A nil dialer
// is that of the pool, without a detour.
func (p *Pool) Apart(addr string, id dfs.NodeID, dialer Dialer) (*grpc.ClientConn, error) {
	t := target{addr: addr, id: id}
	if id == 0 {
		t.role = auth.Master
	}
	if dialer == nil {
		dialer = p.dialer
	}
	return Dial(addr, p.Cluster, func(ctx context.Context, _ string) (net.Conn, error) {
		conn, _, err := p.connect(ctx, t, dialer)
		return conn, err
	})
}

// OnFailure has fn called with the leader's address when the leader fails a call, or keeps it waiting. fn must neither
// wait nor use Masters. Call OnFailure before the first call.
func (m *Masters) OnFailure(fn func(addr string)) { m.failed = fn }

// detour is another way to one master.
type detour struct {
	addr   string
	dialer Dialer
}

// Detour makes all calls to the master at addr, also those under way, connect through a dialer. That must lead to a
// connection of DialRelayed. There is one detour at a time, and a nil dialer ends it.
func (m *Masters) Detour(addr string, dialer Dialer) {
	p, t := m.pool, target{addr: addr, role: auth.Master}
	p.detour.Store(&detour{addr, dialer})
	p.mu.Lock()
	if c := p.conns[t]; c != nil {
		delete(p.conns, t)
		c.used = time.Now()
		p.spare = append(p.spare, c)
	}
	p.mu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for try := range m.running {
		if try.addr == addr {
			try.cancel(errLeaderChanged)
		}
	}
}

// dialerTo returns the first step of a connection to addr.
func (p *Pool) dialerTo(addr string) Dialer {
	if d := p.detour.Load(); d != nil && d.addr == addr && d.dialer != nil {
		return d.dialer
	}
	return p.dialer
}

// relayed begins a connection that a daemon has made for another program. It is as long as preface.
const relayed = "dfs relay version 1.\r\n\r\n"

// DialRelayed makes a plain connection for the bytes of another program, which does its own handshake over it. The
// receiver counts the memory of its calls apart from that of this machine. It fails for a daemon on this machine, which
// would take that program for a local one (see Nearby).
func (p *Pool) DialRelayed(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := p.dialer(ctx, addr)
	if err != nil {
		return nil, err
	}
	setUserTimeout(conn)
	from, _ := conn.LocalAddr().(*net.TCPAddr)
	to, _ := conn.RemoteAddr().(*net.TCPAddr)
	if from != nil && to != nil && (from.IP.IsLoopback() || from.IP.Equal(to.IP)) {
		err = Unavailable("%s is on the same machine", addr)
	} else {
		_, err = conn.Write([]byte(relayed))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// setApart keeps a relayed connection from using up the memory that Raft's messages from the same machine need.
func (a *account) setApart() {
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	a.host += relayed
}
