package client

import (
	"errors"
	"slices"
	"time"

	"dfs"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// conclude takes over the reply to a batch.
func (l *changeQueue) conclude(batch []*change, reply *metapb.MutateReply) {
	fs := l.fs
	fs.noteOrphans(reply.Opened)
	wrong, inos := fs.leases.conclude(batch, reply)
	var lost error
	for _, m := range wrong {
		if err := fs.disagreed(m); err != nil {
			lost = err
		}
	}
	fs.invalidateOpen(inos)
	fs.leases.evictNameless()
	for i, c := range batch {
		if c.answered != nil {
			c.answered(&metapb.MutateReply{Replies: reply.Replies[i : i+1], Leases: reply.Leases}, nil)
		}
	}
	l.finish(len(batch), lost)
}

// mismatch is a change that the leader has not made as the client expected.
type mismatch struct {
	change *change
	reply  *metapb.MutationReply
}

// conclude caches what the leader has replied to a batch. It returns the mismatches, and the inodes of
// them: nothing of those is cached any more.
func (l *leases) conclude(batch []*change, reply *metapb.MutateReply) (wrong []mismatch, inos []dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range reply.Leases {
		if n := l.inodes[dfs.Ino(g.Ino)]; n != nil {
			n.serial = max(n.serial, g.Serial)
			if g.Attr != nil && n.cached {
				attr := rpc.AttrFromProto(g.Attr)
				n.cacheAttr(&attr)
			}
		}
	}
	for i, c := range batch {
		r := reply.Replies[i]
		agrees := l.agrees(c, r)
		c.made = agrees && r.Errno == 0 && r.Attr != nil
		if !agrees {
			wrong = append(wrong, mismatch{c, r})
			if r.Errno == uint32(dfs.ENOSPC) {
				l.fs.full.Store(true) // until a heartbeat says otherwise
			}
		}
		for _, n := range l.uncountQueued(c) {
			if c.commit {
				n.cacheCommit(r, reply.Leases)
			}
			if !agrees {
				inos = append(inos, n.ino)
				l.invalidate(n)
			}
			if n.queued == 0 && n.cached && n.attr.Nlink == 0 {
				l.nameless = append(l.nameless, n.ino)
			}
		}
	}
	l.news.Wake()
	return wrong, inos
}

// agrees reports whether the leader has made a change as the client expected. It caches the
// leader's access time, which may count reads by other clients.
//
// +checklocks:l.mu
func (l *leases) agrees(c *change, r *metapb.MutationReply) bool {
	agrees := c.answered != nil || r.Errno == 0
	if c.attr != nil && r.Attr != nil {
		got := rpc.AttrFromProto(r.Attr)
		agrees = agrees && c.expected(got)
		if n := l.inodes[got.Ino]; n != nil && n.cached && n.attr.Atime == c.attr.Atime {
			n.attr.Atime = got.Atime
		}
	}
	return agrees
}

// disagreed reports a mismatch: programs have seen another result than what happened. It returns an
// error if a change is lost.
func (fs *FS) disagreed(m mismatch) error {
	fs.mismatches.Add(1)
	fs.cfg.Logger.Error("the masters made a change with another result than this client has shown to programs; please report this", "change", m.change.mutation.String(), "expected", m.change.attr, "answer", m.reply.String())
	if m.reply.Errno == 0 {
		return nil
	}
	return errors.Join(dfs.Errno(m.reply.Errno), errLost)
}

// expected compares the inode with what the client expected. The leader decides which reads count,
// so the access time may differ. Written depends on the format level, which the client does not know.
func (c *change) expected(got dfs.Attr) bool {
	want := *c.attr
	want.Written = got.Written
	want.Flags ^= (want.Flags ^ got.Flags) & (dfs.FlagObject | dfs.FlagAside) // only the leader has the marks of S3
	if s := c.mutation.GetSetAttr(); s == nil || s.Atime == nil && !s.AtimeNow {
		want.Atime = got.Atime
	} else {
		want.Accessed(got.Atime, got.Atime)
	}
	return got == want
}

// cacheCommit caches what a file is after a commit.
func (n *cachedInode) cacheCommit(r *metapb.MutationReply, leases []*metapb.Lease) {
	if r.Errno != 0 || r.StaleMap {
		return // the leader has changed nothing
	}
	if r.Attr != nil {
		attr := rpc.AttrFromProto(r.Attr)
		n.cacheAttr(&attr)
		return
	}
	n.cached = n.cached && slices.ContainsFunc(leases, func(g *metapb.Lease) bool { return g.Ino == uint64(n.ino) && g.Attr != nil })
}

// fail gives up a batch.
func (l *changeQueue) fail(batch []*change, err error) {
	if len(batch) == 0 {
		return
	}
	fs, ls := l.fs, l.fs.leases
	forgetChanges(fs.cfg.Journal, batch, nil)
	var lost error
	silent := 0
	for _, c := range batch {
		if c.answered == nil {
			silent++
		}
	}
	if silent > 0 && fs.ctx.Err() == nil {
		lost = errLost
		fs.cfg.Logger.Error("changes of names and attributes are lost: the next fsync fails, and so does the next change", "changes", silent, "err", err)
		l.noteLoss(fs.cfg.OpTimeout) // or until there is another session
	}
	ls.mu.Lock()
	for _, c := range batch {
		for _, n := range ls.uncountQueued(c) {
			ls.invalidate(n)
		}
	}
	ls.news.Wake()
	ls.mu.Unlock()
	for _, c := range batch {
		fs.invalidateOpen(c.inos)
	}
	for _, c := range batch {
		if c.answered != nil {
			c.answered(nil, err)
		}
	}
	l.finish(len(batch), lost)
	if errors.Is(err, errExpired) {
		if _, rerr := fs.renew(fs.ctx, batch[0].session); rerr != nil && fs.ctx.Err() == nil {
			fs.cfg.Logger.Warn("cannot open another session", "err", rerr)
		}
	}
	if lost != nil {
		l.mu.Lock()
		l.refuse = time.Now().Add(lossPause)
		l.mu.Unlock()
	}
}

// invalidateOpen drops what open files have cached, because a change had another result than
// expected.
func (fs *FS) invalidateOpen(inos []dfs.Ino) {
	for _, ino := range inos {
		if in := fs.find(ino); in != nil {
			in.mu.Lock()
			in.attr.Change = 0
			in.extents.reset()
			in.mu.Unlock()
			in.release()
		}
	}
}

// noteOrphans notes inodes that have lost their last name through this session. The leader counts
// them as open, because programs may have them open.
func (fs *FS) noteOrphans(inos []uint64) {
	if len(inos) == 0 {
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, n := range inos {
		ino := dfs.Ino(n)
		if in := fs.inodes[ino]; in != nil && in.opens > 0 {
			in.registered = true
		} else {
			fs.released[ino] = true
		}
	}
}

// uncountQueued ends countQueued. It returns the inodes that the client still has under the same
// leases. After those were lost, there may be new ones that know nothing of the change.
//
// +checklocks:l.mu
func (l *leases) uncountQueued(c *change) []*cachedInode {
	for _, n := range c.cached {
		n.queued--
		if c.commit {
			n.queuedCommits--
		}
	}
	return slices.DeleteFunc(c.cached, func(n *cachedInode) bool { return l.inodes[n.ino] != n })
}
