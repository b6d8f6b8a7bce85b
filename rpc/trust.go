package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"dfs/auth"
)

// trust is how both ends of a connection prove their identity.
type trust struct {
	made      bool   // a connection was made
	authority string // that has signed the certificates; empty: there are none
}

// AllowClear lets later connections be made in clear text to daemons that have no certificate, as an open cluster allows.
func (p *Pool) AllowClear(allow bool) { p.clear.Store(allow) }

func (p *Pool) connect(ctx context.Context, t target, dialer Dialer) (net.Conn, trust, error) {
	ring := p.ring.Load()
	if len(ring.All()) == 0 {
		conn, err := dialer(ctx, t.addr)
		return conn, trust{made: true}, err
	}
	conn, how, err := p.prove(ctx, t, ring, dialer)
	var noTLS tls.RecordHeaderError
	if err != nil && p.clear.Load() && errors.As(err, &noTLS) {
		conn, err = dialer(ctx, t.addr)
		return conn, trust{made: true}, err
	}
	return conn, how, err
}

// prove makes a connection on which both ends prove their identity.
func (p *Pool) prove(ctx context.Context, t target, ring *auth.Ring, dialer Dialer) (net.Conn, trust, error) {
	how := trust{made: true}
	config := func() *tls.Config {
		cfg := ring.ClientOf(t.role, t.id)
		verify := cfg.VerifyConnection
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			_, how.authority = ring.Signer(s)
			return verify(s)
		}
		return cfg
	}
	if p.tcp {
		conn, err := dialLocal(ctx, t.addr, config())
		if owner, known := ownerOf(conn); known && !owner.familiar() {
			p.neighbours.add(owner)
		}
		if err == nil || !errors.Is(err, errNotLocal) && !p.clear.Load() {
			return conn, how, err
		}
	}
	conn, err := dialer(ctx, t.addr)
	if err != nil {
		return nil, how, err
	}
	conn, err = sealClient(ctx, conn, config())
	return conn, how, err
}

// renew replaces one connection that was made before the ring had its newest keys for the cluster. Later calls use the new
// one. Then the old one ends, with the streams on it, whose callers open them again. One at a time leaves a client enough
// chunk servers to write to.
func (p *Pool) renew() {
	now := time.Now()
	p.mu.Lock()
	var over *pooled
	if len(p.spare) > 0 && now.Sub(p.spare[0].used) >= poolSpare {
		over, p.spare = p.spare[0], p.spare[1:]
	}
	p.mu.Unlock()
	if over != nil {
		over.lines.cut()
		over.conn.Close()
	}
	ring := p.ring.Load()
	newest := ring.Of(p.Cluster())
	if newest == nil {
		return
	}
	t, c := p.outdated(newest.AuthorityID())
	if c == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout) //nolint:tidy // of the pool
	defer cancel()
	conn, how, err := p.prove(ctx, t, ring, p.dialerTo(t.addr))
	if err == nil {
		conn.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.conns[t] != c {
		return
	}
	if err != nil || how.authority != newest.AuthorityID() { // the daemon has no new certificate yet
		c.tried = now
		return
	}
	delete(p.conns, t)
	c.used = now
	p.spare = append(p.spare, c)
}

// outdated returns the connection with another trust than it could have that waits for the longest time.
func (p *Pool) outdated(authority string) (t target, found *pooled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for x, c := range p.conns {
		if c.made && c.authority != authority && time.Since(c.tried) > poolAgain && (found == nil || c.tried.Before(found.tried)) {
			t, found = x, c
		}
	}
	return t, found
}
