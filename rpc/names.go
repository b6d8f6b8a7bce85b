package rpc

import (
	"context"
	"net"
	"slices"
)

// A name can stand for one master, or for all of them. Connections look it up each time they are made, and take the
// first address that accepts them. That may be a master that hangs, so Masters and Enroll ask all addresses.

// Targets returns an address (host:port), and then those of all machines that its name stands for, if these are several.
func (p *Pool) Targets(ctx context.Context, addr string) []string {
	if p.lookup == nil {
		return []string{addr}
	}
	return targets(ctx, addr, p.lookup)
}

// addresses returns the masters to ask.
func (e *Enroll) addresses(ctx context.Context) (all []string) {
	if e.Dialer != nil {
		return slices.Clone(e.Masters)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	for _, addr := range e.Masters {
		all = append(all, targets(ctx, addr, machineNames.lookup)...)
	}
	return all
}

type lookup func(ctx context.Context, host string) ([]string, error)

func targets(ctx context.Context, addr string, find lookup) []string {
	all := []string{addr}
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil {
		return all
	}
	ips, err := find(ctx, host)
	if err != nil || len(ips) < 2 {
		return all // a connection finds the only address, or says what is wrong
	}
	for _, ip := range ips[:min(len(ips), mastersMax)] {
		if at := net.JoinHostPort(ip, port); !slices.Contains(all, at) {
			all = append(all, at)
		}
	}
	return all
}
