package client

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// pin lets the caller change the bytes of an inode in memory until unpin. It acquires the exclusive
// lease if the client does not have it, and no other session has a lease meanwhile.
//
// The result is for unpin. The file's cached attributes are valid as long as the lease.
func (fs *FS) pin(ctx context.Context, in *inode) (*cachedInode, error) {
	l := fs.leases
	if err := fs.link.announce(ctx); err != nil { // in case that has failed for an adopted file
		return nil, err
	}
	for {
		l.mu.Lock()
		n := l.entry(in.ino)
		here := n != nil && n.Mode() == modeExclusive && (!n.recalled() || n.parts != nil) && l.valid()
		if here && n.busy > 0 {
			// The leader is making a change for this client, which needs no recall.
			err := l.waitLocked(ctx)
			l.mu.Unlock()
			if err != nil {
				return nil, err
			}
			continue
		}
		// The lease may have come just now, with a reply that no caller has taken over yet.
		if here && (n.cached || in.based == n) {
			n.pins++
			n.parts = nil
			in.based = n
			attr, known := n.attr, n.cached
			l.mu.Unlock()
			if known {
				in.mu.Lock()
				in.cacheAttr(&attr)
				in.mu.Unlock()
			}
			return n, nil
		}
		if n != nil && n.recalled() {
			fs.advice.Used(n.ino)
		}
		// Between two parts of a write the client keeps the lease, also under the next leader. A request would wait in the
		// queue behind clients that wait for this write.
		keeps := n != nil && n.writes() && !l.valid() && n.parts.awaited()
		l.mu.Unlock()
		if !keeps {
			if n, err := fs.acquire(ctx, in, nil); n != nil || err != nil {
				return n, err
			}
		}
		if err := pauseFor(ctx, time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// acquire requests the exclusive lease, and pins it at once. With stripes the leader may grant a lease on them alone.
func (fs *FS) acquire(ctx context.Context, in *inode, stripes *metapb.Stripes) (pinned *cachedInode, err error) {
	l := fs.leases
	l.mu.Lock()
	l.acquiring[in.ino]++
	l.mu.Unlock()
	defer l.endAcquiring(in.ino)
	at, reply, err := askFlushed(ctx, fs, subject{ino: in.ino}, metapb.MetaClient.Acquire, func(session uint64) *metapb.AcquireRequest {
		return &metapb.AcquireRequest{Session: session, Ino: uint64(in.ino), Stripes: stripes}
	})
	if err != nil {
		return nil, err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	fs.noteAttr(attr)
	l.mu.Lock()
	defer l.mu.Unlock()
	if pinned = l.pinAcquired(at, reply.Leases, &attr); pinned != nil {
		in.based = pinned
	}
	return pinned, nil
}

// pauseFor waits for d, or until ctx ends.
func pauseFor(ctx context.Context, d time.Duration) error {
	if !wait.For(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// moreParts is a write whose next part may come.
type moreParts struct {
	by    any // the open file
	more  func() bool
	until time.Time
}

// awaited reports whether the client still keeps the lease for the next part. p may be nil.
func (p *moreParts) awaited() bool { return p != nil && time.Now().Before(p.until) }

// unpin ends pin. With more, the client keeps the lease until the next pin, or until no more
// parts come.
func (l *leases) unpin(n *cachedInode, more *moreParts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n.pins--
	l.seen.Used(n.ino)
	if more != nil {
		n.parts = more
	}
	l.news.Wake()
}

// pinAcquired takes over the reply to a request for an exclusive lease, and pins that. It returns nil if the lease is of no use.
//
// +checklocks:l.mu
func (l *leases) pinAcquired(at requestTime, granted []*metapb.Lease, attr *dfs.Attr) (pinned *cachedInode) {
	for _, g := range granted {
		if n := l.cacheLeaseLocked(l.clock.grantTime(dfs.Ino(g.Ino), g.Serial, at), g); n != nil && n.busy == 0 {
			if n.cacheAttr(attr); l.valid() && n.writes() && !n.recalled() {
				n.pins++
				pinned = n
			}
		}
	}
	return pinned
}

// EndWrite says that no further part of this File's last write comes.
func (f *File) EndWrite() { f.in.endParts(f) }

// endParts ends the wait for the next part of a write by a File; nil: by any.
func (in *inode) endParts(by *File) {
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.entry(in.ino); n != nil && n.parts != nil && (by == nil || n.parts.by == by) {
		n.parts = nil
	}
}

// isSoleWriter reports whether the client has had the exclusive lease since the last commit of the
// file, and has no changes queued for it except commits.
func (fs *FS) isSoleWriter(in *inode) bool {
	l := fs.leases
	if !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.entry(in.ino)
	return n != nil && n == in.committed && n.changeable() && n.queued == n.queuedCommits
}

// noteCommitting notes the leases under which files are being committed.
func (fs *FS) noteCommitting(inos []dfs.Ino) {
	l := fs.leases
	for _, ino := range inos {
		if in := fs.find(ino); in != nil {
			l.mu.Lock()
			in.committing = l.entry(ino)
			l.mu.Unlock()
			in.release()
		}
	}
}

// noteCommitted notes that a commit of the file is made.
func (fs *FS) noteCommitted(in *inode) {
	l := fs.leases
	l.mu.Lock()
	in.committed = in.committing
	l.mu.Unlock()
}

// writePartMax is how long other sessions wait for the next part of a write.
const writePartMax = 2 * time.Second
