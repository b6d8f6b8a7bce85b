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
func (l *leases) pin(ctx context.Context, in *inode) (*cachedInode, error) {
	if err := announce(ctx, l.fs); err != nil { // in case that has failed for an adopted file
		return nil, err
	}
	for {
		l.mu.Lock()
		n := l.inodes[in.ino]
		here := n != nil && n.exclusive && n.stripes == nil && (!n.recalled || n.parts != nil) && l.valid()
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
		if n != nil && n.recalled {
			l.fs.advice.Used(n.ino)
		}
		// Between two parts of a write the client keeps the lease, also under the next leader. A request would wait in the
		// queue behind clients that wait for this write.
		keeps := n != nil && n.exclusive && !l.valid() && n.parts.awaited()
		l.mu.Unlock()
		if !keeps {
			if n, err := l.acquire(ctx, in, nil); n != nil || err != nil {
				return n, err
			}
		}
		if err := l.pauseFor(ctx, time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// acquire requests the exclusive lease, and pins it at once. With stripes the leader may grant a lease on them alone.
func (l *leases) acquire(ctx context.Context, in *inode, stripes *metapb.Stripes) (pinned *cachedInode, err error) {
	l.mu.Lock()
	l.acquiring[in.ino]++
	l.mu.Unlock()
	defer l.endAcquiring(in.ino)
	at, reply, err := askFlushed(ctx, l.fs, subject{ino: in.ino}, metapb.MetaClient.Acquire, func(session uint64) *metapb.AcquireRequest {
		return &metapb.AcquireRequest{Session: session, Ino: uint64(in.ino), Stripes: stripes}
	})
	if err != nil {
		return nil, err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	l.fs.noteAttr(attr)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range reply.Leases {
		if n := l.cacheLeaseLocked(l.clock.grantTime(dfs.Ino(g.Ino), g.Serial, at), g); n != nil {
			if n.busy > 0 {
				continue
			}
			n.cacheAttr(&attr)
			if l.valid() && n.exclusive && !n.recalled {
				n.pins++
				in.based, pinned = n, n
			}
		}
	}
	return pinned, nil
}

// pauseFor waits for d, or until ctx ends.
func (l *leases) pauseFor(ctx context.Context, d time.Duration) error {
	if !wait.For(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// moreParts is a write whose next part may come.
type moreParts struct {
	by    *File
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
	l.fs.advice.Used(n.ino)
	if more != nil {
		n.parts = more
	}
	l.news.Wake()
}

// EndWrite says that no further part of this File's last write comes.
func (f *File) EndWrite() { f.in.endParts(f) }

// endParts ends the wait for the next part of a write by a File; nil: by any.
func (in *inode) endParts(by *File) {
	l := in.fs.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[in.ino]; n != nil && n.parts != nil && (by == nil || n.parts.by == by) {
		n.parts = nil
	}
}

// isSoleWriter reports whether the client has had the exclusive lease since the last commit of the
// file, and has no changes queued for it except commits.
func (l *leases) isSoleWriter(in *inode) bool {
	if !l.valid() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[in.ino]
	return n != nil && n == in.committed && n.changeable() && n.queued == n.queuedCommits
}

// noteCommitting notes the leases under which files are being committed.
func (l *leases) noteCommitting(inos []dfs.Ino) {
	for _, ino := range inos {
		if in := l.fs.find(ino); in != nil {
			l.mu.Lock()
			in.committing = l.inodes[ino]
			l.mu.Unlock()
			in.release()
		}
	}
}

// noteCommitted notes that a commit of the file is made.
func (l *leases) noteCommitted(in *inode) {
	l.mu.Lock()
	in.committed = in.committing
	l.mu.Unlock()
}

// writePartMax is how long other sessions wait for the next part of a write.
const writePartMax = 2 * time.Second
