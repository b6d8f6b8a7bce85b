package server

import (
	"cmp"
	"context"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/data/classes"
	"dfs/meta/data/repair"
	"dfs/meta/data/rewrite"
	"dfs/meta/feed"
	"dfs/meta/history"
	"dfs/meta/jobs"
	"dfs/meta/jobs/claims"
	"dfs/meta/leader"
	"dfs/meta/mirrors"
	"dfs/meta/tree/bulk"
	"dfs/meta/tree/quota"
	"dfs/meta/tree/subvolume"
	"dfs/proto/metapb"
	"dfs/proto/mirrorpb"
)

// addParts gives a term the parts that stand on its leases and its keeper of chunks. Each gets only the calls that it needs.
func (l *leadership) addParts() {
	s := l.s
	l.duties = &leader.Term{Term: l.Term, Leases: l.leases, Config: leader.Config{
		Now: s.cfg.Now, Full: s.space.full.Load, Suspect: func(inodes ...dfs.Ino) { l.suspect(0, inodes...) }, Audit: audited{s}.audit, RecallUnsent: l.recallUnsent,
		Reap:    func() { l.reapNow(false) },
		ReapFor: l.reapFor,
		Gone:    l.keeper.Gone, Unreadable: l.keeper.Unreadable, FoundLost: l.checks.FoundLost,
		Claims:    claims.Finder{Replications: func() map[uint64]*mirrorpb.Copy { return l.mirrors.Stored() }},
		OpenMover: func(ctx context.Context) (repair.Mover, error) { return s.openMover(ctx) },
	}}
	l.subvolumes = subvolume.New(l.duties, func(v meta.View, subvolume dfs.Ino) (bool, error) {
		needed, err := certs.NeedBoundary(v, subvolume)
		return needed || l.mirrors.NeedsBoundary(subvolume), err
	})
	l.quotas = quota.New(l.duties, l.subvolumes, l.claim, l.s.offloads.Counter)
	l.jobs = jobs.New(l.Term) // 'dfs jobs list' has the kinds in the order in which they are added from here on
	l.showLoops(l.dataJobs, dataAdvice)
	l.history = history.New(l.duties, history.Config{
		Runner: l.jobs, Subvolumes: l.subvolumes, Quotas: l.quotas, Chunks: l.keeper, Replications: func() history.Replications { return l.mirrors },
		Gossip: s.gossipNode, Open: s.certs.Open, Lacking: s.space.lacking.Load, HoldSteps: l.stepper.hold, Change: l.change, Force: l.force,
		Capacity: s.capacity, Totals: l.totals,
	})
	l.showLoops(l.metadataJobs, metadataAdvice)
	defrag := rewrite.DefragConfig{
		Scatter: &s.scatter, RestAfter: s.cfg.RestAfter, Yields: func() bool { return l.keeper.State().Bytes > 0 || l.history.RootIsShort() },
	}
	if s.cfg.Mover != nil {
		defrag.Open = s.openMover
	}
	l.defrag, l.conversions = rewrite.NewDefrag(l.Term, defrag), rewrite.NewJobs(l.duties, l.jobs, s.openMover, l.change)
	l.conversions.Aging = rewrite.NewAging(l.conversions, rewrite.AgingConfig{Chunks: l.keeper, Space: l.history.EvenSpace, Moving: l.autoBackups.Moving})
	l.trees = bulk.New(l.duties, bulk.Config{Runner: l.jobs, History: l.history, Quotas: l.quotas, Change: l.changeOne, Note: s.certs.NoteUserJob})
	l.certs = s.certs.Lead(l.Term, certs.LeaderConfig{
		Sessions: l.connected, EndSessionsOf: l.endSessionsOf, WakeServers: l.keeper.WakeServers, BeginSubvolume: l.subvolumes.Begin, Numbered: l.subvolumes.Numbered,
		WithdrawAll: func(ctx context.Context, folder dfs.Ino) (uint32, error) { return l.volumes.WithdrawAll(ctx, folder) },
		Reseal: func(ctx context.Context, to ...*auth.Authority) error {
			return cmp.Or(l.objects.Reseal(ctx, to...), l.mirrors.Reseal(to...), l.webhooks.Reseal(ctx, to...)) // after a failure, as few secrets as possible keep the old seal
		},
	})
	l.feedWaiters = feed.NewWaiters(s.node.Events())
	l.rates = leadRates(l)
	l.webhooks = leadWebhooks(l)
	l.objects, l.volumes = leadObjects(l), leadVolumes(l)
	l.mirrors = mirrors.Lead(l.duties, mirrors.Config{History: l.history, Certs: l.certs, SetConfig: audited{l.s}.SetConfig, EndSession: l.closeSession, LeftGroups: l.objects.LeftGroups})
	l.subvolumes.Refuse = l.mirrors.RefuseBoundary
	l.subvolumes.Full = func() bool { return l.history.SpaceIsTight() && l.keeper.ShortOfSpace() }
}

func classesService(s *Server) *classes.Service {
	return &classes.Service{Leader: func(ctx context.Context) (classes.Leader, error) {
		l, err := s.serving(ctx)
		if err != nil {
			return classes.Leader{}, err
		}
		return classes.Leader{Term: l.duties, Chunks: l.keeper, Aging: l.conversions.Aging}, nil
	}}
}

// force is change whatever the quotas say.
func (l *leadership) force(ctx context.Context, cred dfs.Cred, ops []meta.Op) ([]meta.Reply, error) {
	m := &mutation{l: l, req: &metapb.MutateRequest{}}
	return m.own(ctx, cred, ops, m.lock)
}

// changeOne carries out a change of a tree job, also on full disks and above quotas. A refusal is a dfs.Errno.
func (l *leadership) changeOne(ctx context.Context, c meta.Command) (meta.Reply, error) {
	m := &mutation{l: l, req: &metapb.MutateRequest{}, commands: []meta.Command{c}}
	defer m.end()
	if err := m.lock(ctx); err != nil {
		return meta.Reply{}, err
	}
	m.commands[0].Time = l.s.now()
	replies, err := m.propose(m.commands)
	if err != nil {
		return meta.Reply{}, err
	}
	l.suspect(0, replies[0].Orphaned...)
	return replies[0], replies[0].Errno.Err()
}

// duties returns the term in which this master leads.
func (s *Server) duties() (*leader.Term, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	return l.duties, nil
}
