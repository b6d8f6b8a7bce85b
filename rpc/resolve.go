package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

// A resolver waits 5 s for a name server that is down, and an attempt to connect waits 1 s. So a look-up outlives the attempt
// that has begun it, and later attempts use its result.

// Times and bounds of look-ups.
const (
	lookupTimeout = 30 * time.Second
	lookupWait    = 200 * time.Millisecond // for fresh addresses, while older ones are known
	namesMax      = 4096
)

// machineNames is package state because a program has several pools, one after the other, and each would wait again.
var machineNames = &resolver{find: net.DefaultResolver.LookupHost}

// resolver looks names up, and keeps their last addresses.
type resolver struct {
	find lookup

	mu    sync.Mutex
	names map[string]*hostName // +checklocks:mu
}

// hostName is what a resolver knows of a name. resolver.mu guards it.
type hostName struct {
	addrs []string      // of the last look-up that has found some
	err   error         // of the last look-up
	done  chan struct{} // closed when the look-up under way ends; nil: there is none
	began time.Time     // of that look-up
}

// lookup returns the addresses of a host: fresh ones if they come soon, else the last ones.
func (r *resolver) lookup(ctx context.Context, host string) ([]string, error) {
	r.mu.Lock()
	n := r.beginLocked(ctx, host)
	done := n.done
	var late <-chan time.Time
	if len(n.addrs) > 0 {
		late = time.After(lookupWait - time.Since(n.began))
	}
	r.mu.Unlock()
	select {
	case <-done:
	case <-late:
	case <-ctx.Done():
		return nil, fmt.Errorf("look up %s: %w", host, ctx.Err())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(n.addrs) > 0 {
		return n.addrs, nil
	}
	return nil, cmp.Or(n.err, fmt.Errorf("%s has no address", host))
}

// beginLocked begins a look-up, unless one is under way.
//
// +checklocks:r.mu
func (r *resolver) beginLocked(ctx context.Context, host string) *hostName {
	n := r.names[host]
	if n == nil {
		if r.names == nil || len(r.names) >= namesMax {
			r.names = map[string]*hostName{}
		}
		n = &hostName{}
		r.names[host] = n
	}
	if n.done != nil {
		return n
	}
	n.done, n.began = make(chan struct{}), time.Now()
	go func() { // ends within lookupTimeout; no caller can wait that long
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
		defer cancel()
		addrs, err := r.find(ctx, host)
		r.mu.Lock()
		defer r.mu.Unlock()
		if gone := (*net.DNSError)(nil); err == nil || errors.As(err, &gone) && gone.IsNotFound {
			n.addrs = addrs
		}
		close(n.done)
		n.err, n.done = err, nil
	}()
	return n
}

// dial connects to the first address of a host that answers.
func (r *resolver) dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Timeout: connectTimeout, KeepAlive: -1} // gRPC sends pings instead
	host, port, err := net.SplitHostPort(addr)
	if _, notIP := netip.ParseAddr(host); err != nil || host == "" || notIP == nil {
		return d.DialContext(ctx, "tcp", addr)
	}
	step, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	ips, err := r.lookup(step, host)
	if err != nil {
		return nil, err
	}
	return dialFirst(ctx, ips, func(ctx context.Context, ip string) (net.Conn, error) {
		return d.DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
	})
}
