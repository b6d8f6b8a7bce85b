package server

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/clients/lease"
	"dfs/meta/clients/opens"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// openFiles is what a session has open. leadership.mu guards it, because the reaper needs the files of all sessions at
// one moment.
type openFiles struct {
	inodes *opens.Set // closed when the session is abandoned, and opens nothing any more

	// restrict never changes. It is here, and not in session, because credOf runs inside reads of the store, which must
	// not wait for lease.Table.mu.
	restrict  dfs.Restrictions
	host      string        // the machine that the session's last heartbeat came from; empty: not known yet
	caller    auth.Identity // whose certificate that heartbeat had
	authority string        // that has signed that certificate
	owner     uint64        // id of the certificate that it belongs to, as the replicated state says; 0: none
	admission uint64        // under which a node has opened it; 0: none
	work      *metapb.Work  // as of its last heartbeat; nil: none has come yet
}

// register makes the record of a session's open files, if there is none. complete says that the session has none yet.
func (l *leadership) register(id dfs.SessionID, restrict dfs.Restrictions, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open[id] == nil {
		l.open[id] = &openFiles{inodes: l.opens.NewSet(complete), restrict: restrict}
	}
}

// hostCounts has the number of sessions of each machine.
type hostCounts map[string]int

// move counts a session for another machine. An empty name stands for none.
func (c hostCounts) move(from, to string) {
	if from == to {
		return
	}
	if c[from]--; c[from] <= 0 {
		delete(c, from)
	}
	if to != "" {
		c[to]++
	}
}

// sessionsOf returns the number of sessions of a machine.
func (l *leadership) sessionsOf(host string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hosts[host]
}

// forget closes all files of a session that has ended.
func (l *leadership) forget(id dfs.SessionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.open[id]; f != nil {
		l.suspectLocked(id, f.inodes.Close())
		l.hosts.move(f.host, "")
		delete(l.open, id)
	}
}

// closeAll closes all files of a session that is abandoned. Its restrictions stay.
func (l *leadership) closeAll(id dfs.SessionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.open[id]; f != nil {
		l.suspectLocked(id, f.inodes.Close())
	}
}

// credOf returns the credentials for a request, within the restrictions of the session.
func (s *Server) credOf(session uint64, p *metapb.Cred) dfs.Cred {
	c := rpc.CredFromProto(p)
	if p.GetNoCapabilities() && s.group.Node().Level() >= format.NoCapabilities {
		c = access.WithoutCapabilities(c)
	}
	if l := s.leading.Load(); l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if f := l.open[dfs.SessionID(session)]; f != nil {
			c = f.restrict.Squash(c)
		}
	}
	return c
}

// sessionCount returns the number of sessions that can have files open.
func (l *leadership) sessionCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.open)
}

// openCount returns the number of files that a session has open.
func (l *leadership) openCount(id dfs.SessionID) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.open[id]; f != nil {
		return f.inodes.Len()
	}
	return 0
}

// suspect is an inode that may be free, since a session has removed or closed it.
type suspect struct {
	ino dfs.Ino
	by  dfs.SessionID // 0: the leader
}

// inodesOf returns the inodes of the suspects of a session; 0: of all.
func inodesOf(by dfs.SessionID, lists ...[]suspect) (inodes []dfs.Ino) {
	for _, list := range lists {
		for _, s := range list {
			if by == 0 || s.by == by {
				inodes = append(inodes, s.ino)
			}
		}
	}
	return inodes
}

// suspect has the reaper look at inodes that may be free now. A look at all orphans would find them too, but it
// also passes all rows that were deleted since the store was last compacted.
func (l *leadership) suspect(by dfs.SessionID, inodes ...dfs.Ino) {
	if len(inodes) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspectLocked(by, inodes)
}

// +checklocks:l.mu
func (l *leadership) suspectLocked(by dfs.SessionID, inodes []dfs.Ino) {
	if len(l.next.suspects)+len(inodes) > suspectsMax {
		l.next.scan = true
	} else {
		for _, ino := range inodes {
			l.next.suspects = append(l.next.suspects, suspect{lease.Present(ino), by})
		}
	}
	l.reap.Wake()
}

// opened registers that a session has an inode open. before says whether it was registered already. ok is false
// when the inode is being freed.
func (l *leadership) opened(id dfs.SessionID, ino dfs.Ino) (before, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, late := l.reaping[lease.Present(ino)]; late {
		return false, false
	}
	if f := l.open[id]; f != nil {
		if before = f.inodes.Has(ino); !before && f.inodes.Len() >= opensMax {
			return false, false
		}
		f.inodes.Add(ino)
	}
	return before, true
}

func (l *leadership) released(id dfs.SessionID, ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.open[id]; f != nil {
		f.inodes.Remove(ino)
	}
}

// reported takes over what a heartbeat says of open files. complete is false while the session has not reported all of
// them to this leader.
func (l *leadership) reported(id dfs.SessionID, beat *metapb.HeartbeatRequest) (complete bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.open[id]
	if f == nil || f.inodes.Closed() {
		return true, nil // the session has just ended
	}
	if f.inodes.Len()+len(beat.Open) > opensMax {
		return false, status.Errorf(codes.ResourceExhausted, "the session has more than %d inodes open", opensMax)
	}
	for _, ino := range beat.Released {
		f.inodes.Remove(dfs.Ino(ino))
		l.suspectLocked(id, []dfs.Ino{dfs.Ino(ino)})
	}
	for _, ino := range beat.Open {
		f.inodes.Add(dfs.Ino(ino))
	}
	return f.inodes.Reported(beat.OpenComplete && beat.LeaderTerm == l.term), nil
}

// claim returns those of the orphans that no session has open, and lets no session open them until done. It fails
// while some session has not reported its open files.
func (l *leadership) claim(orphans []dfs.Ino) (idle []dfs.Ino, done func(), ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if orphans, ok = l.opens.Idle(orphans); !ok {
		return nil, nil, false
	}
	for _, ino := range orphans {
		l.reaping[ino]++
	}
	return orphans, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, ino := range orphans {
			if l.reaping[ino]--; l.reaping[ino] == 0 {
				delete(l.reaping, ino)
			}
		}
	}, true
}

// reapOrphans frees inodes that have no name and that no session has open.
func (l *leadership) reapOrphans() {
	for scanned := time.Now(); l.reap.Wait(l.ctx, reapEvery); {
		if !wait.For(l.ctx, reapDelay) {
			return
		}
		scan := time.Since(scanned) > scanEvery
		if scan {
			scanned = time.Now()
		}
		l.reapNow(scan)
	}
}

// reapNow frees the suspects, or with scan all orphans. When it returns, earlier suspects are free too.
func (l *leadership) reapNow(scan bool) {
	l.reaper.Lock()
	defer l.reaper.Unlock()
	l.mu.Lock()
	suspects, scan := inodesOf(0, l.next.suspects), scan || l.next.scan
	l.round = l.next
	l.next = reapRound{}
	l.mu.Unlock()
	var err error
	var known bool
	if scan {
		known, err = l.reapAll()
	} else {
		known, err = l.reapSome(suspects)
	}
	switch {
	case err != nil || !known:
	case scan:
		known, err = l.quotas.ReleaseAllTrashed()
	default:
		known, err = l.quotas.ReleaseTrashed(suspects)
	}
	l.mu.Lock()
	l.round, l.next.scan = reapRound{}, l.next.scan || err != nil || !known
	l.mu.Unlock()
	l.log("cannot free orphans", err)
}

// reapRound is what the reaper is working on.
type reapRound struct {
	suspects []suspect // may be orphans that no session has open
	scan     bool      // there may be more of them: look at all orphans
}

// reapFor frees the suspects that count for some quotas. It works beside the reaper, so that a writer at its limit does not
// wait for the removals of other tenants.
func (l *leadership) reapFor(quotas []meta.QuotaID) {
	l.mu.Lock()
	suspects, scan := inodesOf(0, l.round.suspects, l.next.suspects), l.round.scan || l.next.scan
	l.mu.Unlock()
	if scan {
		l.reapNow(false)
		return
	}
	for page := range slices.Chunk(suspects, reapPage) {
		charged, err := l.quotas.Charged(page, quotas)
		if err == nil {
			_, err = l.reapSome(charged)
		}
		if err == nil {
			_, err = l.quotas.ReleaseTrashed(charged)
		}
		if err != nil {
			l.log("cannot free orphans", err)
			return
		}
	}
}

// reapOf frees the suspects of a session, beside the reaper. What fails is left to the reaper: full masters must answer df.
func (l *leadership) reapOf(ctx context.Context, id dfs.SessionID) {
	if id == 0 {
		return
	}
	l.mu.Lock()
	suspects := inodesOf(id, l.round.suspects, l.next.suspects)
	l.mu.Unlock()
	slices.Sort(suspects) // a removal and a close name the same inode
	for page := range slices.Chunk(slices.Compact(suspects), reapPage) {
		_, err := l.reapSome(page)
		if err == nil {
			_, err = l.quotas.ReleaseTrashed(page)
		}
		if err != nil || ctx.Err() != nil {
			return
		}
	}
}

// reapSome frees those of the inodes that are orphans.
func (l *leadership) reapSome(suspects []dfs.Ino) (known bool, err error) {
	for page := range slices.Chunk(suspects, reapPage) {
		var orphans []dfs.Ino
		err := l.s.node.Read(l.ctx, func(v meta.View) error {
			orphans = nil
			for _, ino := range page {
				is, err := v.Reapable(ino)
				if err != nil {
					return err
				}
				if is {
					orphans = append(orphans, ino)
				}
			}
			return nil
		})
		if err != nil {
			return false, err
		}
		if known, err := l.freeIdle(orphans); err != nil || !known {
			return known, err
		}
	}
	return true, nil
}

// reapAll frees all orphans that no session has open. known is false while some session has not reported its open
// files, which its next heartbeat does.
func (l *leadership) reapAll() (known bool, err error) {
	for after := dfs.Ino(0); ; {
		var page []dfs.Ino
		err := l.s.node.Read(l.ctx, func(v meta.View) (err error) {
			page, err = v.Orphans(after, reapPage)
			return err
		})
		if err != nil || len(page) == 0 {
			return true, err
		}
		after = page[len(page)-1]
		if known, err := l.reapSome(page); err != nil || !known {
			return known, err
		}
	}
}

// freeIdle frees those of the orphans that no session has open.
func (l *leadership) freeIdle(orphans []dfs.Ino) (known bool, err error) {
	if len(orphans) == 0 {
		return true, nil
	}
	idle, done, known := l.claim(orphans)
	if !known {
		return false, nil
	}
	defer done()
	return true, l.free(idle)
}

// free frees orphans, a bounded part with each command.
func (l *leadership) free(orphans []dfs.Ino) error {
	for batch := range slices.Chunk(orphans, reapBatch) {
		for more := true; more; {
			r, err := l.s.propose(l.ctx, &meta.Reap{Inodes: batch, ExtentsMax: meta.StepMax})
			if err != nil {
				return err
			}
			more = r.More
		}
	}
	return nil
}

// Bounds of the reaper.
const (
	reapDelay   = 100 * time.Millisecond // collects orphans for one look
	reapEvery   = time.Second            // when some session had not reported its open files
	scanEvery   = time.Minute            // between looks at all orphans; new ones are suspects already
	suspectsMax = 64 << 10
	opensMax    = 1 << 20 // open inodes of one session
	reapPage    = 512
	reapBatch   = 64 // inodes in one command
)
