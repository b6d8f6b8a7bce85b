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
func (q *changeQueue) conclude(batch []*change, reply *metapb.MutateReply) {
	q.on.orphans(reply.Opened)
	wrong, inos := q.cacheReplies(batch, reply)
	var lost error
	for _, m := range wrong {
		if err := q.disagreed(m); err != nil {
			lost = err
		}
	}
	q.on.differ(inos)
	q.leases.evictNameless(q.on.closed)
	for i, c := range batch {
		if c.answered != nil {
			c.answered(&metapb.MutateReply{Replies: reply.Replies[i : i+1], Leases: reply.Leases}, nil)
		}
	}
	q.finish(len(batch), lost)
}

// mismatch is a change that the leader has not made as the client expected.
type mismatch struct {
	change *change
	reply  *metapb.MutationReply
}

// cacheReplies caches what the leader has replied to a batch. It returns the mismatches, and the inodes of
// them: nothing of those is cached any more.
func (q *changeQueue) cacheReplies(batch []*change, reply *metapb.MutateReply) (wrong []mismatch, inos []dfs.Ino) {
	l := q.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	l.confirm(reply.Leases)
	for i, c := range batch {
		r := reply.Replies[i]
		agrees := q.agrees(c, r)
		c.made = agrees && r.Errno == 0 && r.Attr != nil
		if !agrees {
			wrong = append(wrong, mismatch{c, r})
			if r.Errno == uint32(dfs.ENOSPC) {
				q.link.full.Store(true) // until a heartbeat says otherwise
			}
		}
		for _, n := range l.uncountQueued(c.cached, c.commit) {
			if c.commit {
				n.cacheCommit(r, reply.Leases)
			}
			if !agrees {
				inos = append(inos, n.ino)
				l.invalidate(n)
			}
			l.noteNameless(n)
		}
	}
	l.news.Wake()
	return wrong, inos
}

// agrees reports whether the leader has made a change as the client expected. It caches the
// leader's access time, which may count reads by other clients.
//
// +checklocks:q.leases.mu
func (q *changeQueue) agrees(c *change, r *metapb.MutationReply) bool {
	l := q.leases
	agrees := c.answered != nil || r.Errno == 0
	if c.attr != nil && r.Attr != nil {
		got := rpc.AttrFromProto(r.Attr)
		agrees = agrees && c.expected(got)
		if n := l.entry(got.Ino); n != nil && n.cached && n.attr.Atime == c.attr.Atime {
			n.attr.Atime = got.Atime
		}
	}
	return agrees
}

// disagreed reports a mismatch: programs have seen another result than what happened. It returns an
// error if a change is lost.
func (q *changeQueue) disagreed(m mismatch) error {
	q.mismatches.Add(1)
	q.life.logger.Error("the masters made a change with another result than this client has shown to programs; please report this", "change", m.change.mutation.String(), "expected", m.change.attr, "answer", m.reply.String())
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
func (q *changeQueue) fail(batch []*change, err error) {
	if len(batch) == 0 {
		return
	}
	ls := q.leases
	forgetChanges(q.life.journal, batch, nil)
	var lost error
	silent := 0
	for _, c := range batch {
		if c.answered == nil {
			silent++
		}
	}
	if silent > 0 && q.life.ctx.Err() == nil {
		lost = errLost
		q.life.logger.Error("changes of names and attributes are lost: the next fsync fails, and so does the next change", "changes", silent, "err", err)
		q.noteLoss(q.life.opTimeout) // or until there is another session
	}
	ls.mu.Lock()
	for _, c := range batch {
		for _, n := range ls.uncountQueued(c.cached, c.commit) {
			ls.invalidate(n)
		}
	}
	ls.news.Wake()
	ls.mu.Unlock()
	for _, c := range batch {
		q.on.differ(c.inos)
	}
	for _, c := range batch {
		if c.answered != nil {
			c.answered(nil, err)
		}
	}
	q.finish(len(batch), lost)
	if errors.Is(err, errExpired) {
		if _, rerr := q.link.renew(q.life.ctx, batch[0].session); rerr != nil && q.life.ctx.Err() == nil {
			q.life.logger.Warn("cannot open another session", "err", rerr)
		}
	}
	if lost != nil {
		q.mu.Lock()
		q.refuse = time.Now().Add(lossPause)
		q.mu.Unlock()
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
	fs.files.mu.Lock()
	defer fs.files.mu.Unlock()
	for _, n := range inos {
		ino := dfs.Ino(n)
		if in := fs.files.inodes[ino]; in != nil && in.opens > 0 {
			in.registered = true
		} else {
			fs.files.released[ino] = true
		}
	}
}

// uncountQueued ends countQueued. It returns the inodes that the client still has under the same
// leases. After those were lost, there may be new ones that know nothing of the change.
//
// +checklocks:l.mu
func (l *leases) uncountQueued(counted []*cachedInode, commit bool) []*cachedInode {
	for _, n := range counted {
		n.queued--
		if commit {
			n.queuedCommits--
		}
	}
	return slices.DeleteFunc(counted, func(n *cachedInode) bool { return l.inodes[n.ino] != n })
}

// confirm takes over the leases in the reply to queued changes. The client has had them all the time.
//
// +checklocks:l.mu
func (l *leases) confirm(granted []*metapb.Lease) {
	for _, g := range granted {
		if n := l.inodes[dfs.Ino(g.Ino)]; n != nil {
			if n.serial = max(n.serial, g.Serial); g.Attr != nil && n.cached {
				n.cacheAttr(new(rpc.AttrFromProto(g.Attr)))
			}
		}
	}
}

// noteNameless notes an inode for evictNameless, once the leader knows that it has no name.
//
// +checklocks:l.mu
func (l *leases) noteNameless(n *cachedInode) {
	if n.queued == 0 && n.cached && n.attr.Nlink == 0 {
		l.nameless = append(l.nameless, n.ino)
	}
}
