package server

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/base/longmutex"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/clients/admission"
	"dfs/meta/clients/lease"
	"dfs/meta/clients/opens"
	"dfs/meta/data/repair"
	"dfs/meta/data/rewrite"
	"dfs/meta/feed"
	"dfs/meta/history"
	"dfs/meta/integrity/autobackup"
	"dfs/meta/integrity/check"
	"dfs/meta/jobs"
	"dfs/meta/leader"
	"dfs/meta/mirrors"
	"dfs/meta/query"
	"dfs/meta/raft/group"
	"dfs/meta/rates"
	"dfs/meta/s3/objects"
	"dfs/meta/s3/webhooks"
	"dfs/meta/tree/bulk"
	"dfs/meta/tree/quota"
	"dfs/meta/tree/subvolume"
	"dfs/meta/tree/volumes"
	"dfs/proto/adminpb"
)

// leadership has what only a leader knows, for one term.
type leadership struct {
	*group.Term

	s           *Server
	term        uint64          // Term.Number
	ctx         context.Context // Term.Context
	reap        wait.Kick       // wakes the reaper: there may be orphans to free
	leases      *lease.Table
	locks       *lease.Locks
	intake      admission.Queue
	reads       admission.Reads
	keeper      *repair.Keeper
	jobs        *jobs.Runner
	conversions *rewrite.Jobs
	trees       *bulk.Jobs
	duties      *leader.Term
	subvolumes  *subvolume.Keeper
	began       time.Time
	autoBackups *autobackup.Scheduler
	defrag      *rewrite.Defrag
	stepper     stepper
	certs       *certs.Leader
	objects     *objects.Leader
	webhooks    *webhooks.Leader
	volumes     *volumes.Leader
	mirrors     *mirrors.Leader
	rates       *rates.Leader

	history     *history.Keeper
	quotas      *quota.Keeper
	counters    leader.Summary[meta.Counters] // see totals
	restarts    restarts
	silent      repair.Silent
	watchers    watchers
	feedWaiters *feed.Waiters
	copied      atomic.Pointer[copiedServer]

	mu      sync.Mutex
	open    map[dfs.SessionID]*openFiles
	opens   opens.Table // their inodes together
	hosts   hostCounts
	reaping map[dfs.Ino]int // orphans that are being freed, by how many callers: no session can open them any more
	next    reapRound       // what the reaper has yet to look at
	round   reapRound       // and what it is looking at
	work    adminpb.Work    // of all sessions, in this term

	reaper   longmutex.Mutex // held while orphans are freed, over proposals
	evicting longmutex.Mutex // held while evicted.Setting changes

	checks check.Checker
}

// serveTerm carries out the duties of one term until it is over.
func (s *Server) serveTerm(t *group.Term) {
	ctx, term := t.Context(), t.Number()
	l := &leadership{
		Term: t, s: s, term: term, ctx: ctx, open: map[dfs.SessionID]*openFiles{}, reaping: map[dfs.Ino]int{},
		began: time.Now(), hosts: hostCounts{},
		next: reapRound{scan: true}, // orphans of earlier terms
		reap: wait.NewKick(),
	}
	l.locks = lease.NewLocks(t)
	l.leases = lease.NewTable(t, l.locks, lease.Config{
		SessionTTL: s.cfg.SessionTTL, Most: s.leasesMost(0), Rules: l.rules, AwaitSteps: l.stepper.await, EndSession: l.endSession, GoOnWithout: l.revokeOld,
		CutOff: s.fitness.CutOff, Barred: func(id dfs.SessionID, inos []dfs.Ino) []dfs.Ino { return l.mirrors.Barred(id, inos) },
	})
	l.autoBackups = autobackup.New(t, s.offloads.Maker)
	l.checks.Backups, l.checks.Suspect = l.autoBackups.Verify, l.s.fitness.Suspect
	l.checks.Withheld = func() query.WriterTest { return l.leases.Withheld() }
	l.keeper = newKeeper(l)
	defer l.keeper.Close()
	l.addParts()
	if err := l.takeOver(); err != nil {
		if ctx.Err() == nil {
			s.logger.Error("cannot begin to lead", "err", err)
			wait.For(ctx, time.Second)
		}
		return
	}
	l.log("cannot keep the room of running clones", l.trees.Reserve())
	l.log("cannot continue restores", l.history.ResumeRestores())
	s.leading.Store(l)
	s.logger.Info("leading", "term", term)
	l.keeper.Run()
	l.certs.Run()
	l.subvolumes.Run()
	l.quotas.Run()
	l.history.Run()
	l.jobs.Run()
	l.volumes.Run()
	l.mirrors.Run()
	l.Go(func() { l.feedWaiters.Run(ctx, s.feedRows) })
	l.Go(func() { endIfShutOut(s, watchSuperseded(ctx, s.group)) })
	for _, run := range []func(){
		l.expireSessions, l.reapOrphans, l.promoteMasters, l.RaiseLevel, l.autoBackups.Run,
		l.defrag.Run, l.conversions.Aging.Run, l.leases.WatchPauses,
	} {
		l.Go(run)
	}
	<-ctx.Done()
	s.leading.Store(nil)
	s.logger.Info("not leading any more", "term", term)
	l.Wait()
}

// takeOver reads what the last leader left, and makes the file system of a new cluster. Every session has its whole
// time to live again.
func (l *leadership) takeOver() error {
	s := l.s
	if err := found(l.ctx, s); err != nil {
		return err
	}
	if err := endIfSuperseded(l); err != nil {
		return err
	}
	if err := endOldSessions(l); err != nil {
		return err
	}
	var sessions []meta.Session
	var masters []meta.Master
	var uses []lease.LockUse
	var owners []meta.Entry
	var rules dfs.Rules
	err := s.node.Read(l.ctx, func(v meta.View) (err error) {
		if masters, err = v.Masters(); err != nil {
			return err
		}
		if sessions, err = v.Sessions(); err != nil {
			return err
		}
		if owners, err = ownersOf(v, sessions); err != nil {
			return err
		}
		if rules, err = v.Rules(); err != nil {
			return err
		}
		uses, err = lease.LockUses(v)
		return err
	})
	if err != nil {
		return err
	}
	self := meta.Master{ID: s.id.Node, Name: s.cfg.Name, Addr: s.Addr()}
	if !slices.Contains(masters, self) {
		if err := s.carry(l.ctx, &meta.PutMaster{ID: self.ID, Name: self.Name, Addr: self.Addr}); err != nil {
			return err
		}
	}
	if err := s.group.AnnounceMasters(); err != nil {
		return err
	}
	if err := l.volumes.Load(); err != nil {
		return err
	}
	if err := l.rates.Load(); err != nil {
		return err
	}
	if err := l.resumeCuts(); err != nil {
		return err
	}
	if err := l.mirrors.Load(); err != nil {
		return err
	}
	s.group.Refresh()
	l.locks.Load(uses)
	l.duties.NoteRules(rules)
	for _, session := range sessions {
		l.register(session.ID, session.Restrict, false)
	}
	l.setOwners(owners...)
	l.leases.BeginGrace(sessions)
	for _, session := range sessions {
		if s.cfg.Dead != nil && s.cfg.Dead(session.Host) {
			done := l.leases.Ending(session.ID)
			l.Go(func() { l.endSession(session.ID, done, "its process has ended") })
		}
	}
	return s.group.LookAtMap() // whom the cluster lets in must count from the first request on
}

// rules returns what the cluster has begun to use.
func (l *leadership) rules() dfs.Rules { return l.duties.Rules() }
