package append

import (
	"net/netip"
	"slices"
	"time"

	"dfs"
	"dfs/proto/chunkpb"
)

// A stream goes down a chain: the client sends each record to one server, which passes it on. So the client's link carries
// it once. Small records go to each server directly, which saves them the round trips between the servers.
//
// The client hears only the first server of a chain, and cannot tell which one is silent. So it blames none. After any
// trouble it sends directly for a while, and that finds the server.

// Bounds of chains.
const (
	chainAfter    = 2 << 20     // bytes of large records that make a stream
	chainPatience = time.Second // for the next answer
)

// chains decides whether records go down a chain. Appender.mu guards it.
type chains struct {
	streak int       // bytes of large records since a small one has had a chunk for itself
	off    time.Time // no chain begins before
	times  int       // how often that has happened in a row
}

// routeLocked chooses the way of the next record of a chunk. It reports false if the record must wait. The way changes
// only while no record is under way, because a server takes the records of a chunk in order.
//
// +checklocks:a.mu
func (a *Appender) routeLocked(c *chunk, length int) bool {
	ch, large := &a.chains, length >= bigPiece
	wanted := large && (ch.streak >= chainAfter || !c.lane.isFirst()) && c.chain != nil && !time.Now().Before(ch.off)
	switch {
	case len(c.records) == 0:
		if c.chained = wanted; !large {
			ch.streak = 0
		}
	case wanted && !c.chained:
		return false
	}
	if large {
		ch.streak = min(ch.streak+length, chainAfter)
	}
	return true
}

// chainLocked orders the servers of a chunk for a chain, those on this machine first. It returns nil if a chain would save nothing.
//
// +checklocks:a.mu
func (a *Appender) chainLocked(c *chunk) []*chunkpb.Hop {
	var near, far []*chunkpb.Hop
	for i, id := range c.servers {
		s := a.cluster.Server(id)
		if s == nil {
			continue
		}
		hop := &chunkpb.Hop{Addr: s.Addr, Fragment: uint32(i)}
		if at, _ := netip.ParseAddrPort(s.Addr); at.Addr().IsLoopback() || s.Host != "" && s.Host == a.cfg.Host {
			near = append(near, hop)
		} else {
			far = append(far, hop)
		}
	}
	if c.id.Layout().Data() != 1 || len(far) < 2 || len(near)+len(far) != count(c.servers) {
		return nil
	}
	return append(near, far...)
}

// unchainLocked has records go directly for a while, and for twice as long if the trouble comes back soon.
//
// +checklocks:a.mu
func (a *Appender) unchainLocked(reason string) {
	ch, now := &a.chains, time.Now()
	for _, l := range a.lanes {
		l.late = 0
	}
	if now.Before(ch.off) {
		return
	}
	if now.Sub(ch.off) > asideMax {
		ch.times = 0
	}
	d := min(asideMin<<min(ch.times, 10), asideMax)
	ch.off, ch.times = now.Add(d), ch.times+1
	a.cfg.Logger.Info("a chain of chunk servers has trouble, so this client sends each copy itself for a while", "for", d, "reason", reason)
}

// chainAnsweredLocked takes over the answer of a chain. It reports whether all servers have the record.
//
// +checklocks:a.mu
func (a *Appender) chainAnsweredLocked(r *record, reply *chunkpb.AppendReply) bool {
	if dfs.Errno(reply.Errno) != dfs.OK {
		a.unchainLocked(reply.Error)
		a.breakLocked(r.chunk)
		a.kick.Wake()
		return false
	}
	disks := append(reply.HopNanos, reply.DiskNanos)
	slowest, fastest := time.Duration(slices.Max(disks)), time.Duration(slices.Min(disks))
	l := r.chunk.lane
	if r.disk = slowest; slowest < max(lateFactor*fastest, lateMin) {
		l.late = 0
	} else if l.late++; l.late == 1 {
		l.lateSince = r.at
	} else if l.late >= lateLeast && time.Since(l.lateSince) >= lateSpan {
		a.unchainLocked("one of its disks is slow")
		a.retireLocked(r.chunk)
	}
	return true
}
