package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/clients/admission"
	"dfs/meta/clients/lease"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// mutation is a request for changes on its way through the steps of Mutate.
type mutation struct {
	l        *leadership
	req      *metapb.MutateRequest
	size     int // of req, in bytes
	session  dfs.SessionID
	commands []meta.Command
	inos     []dfs.Ino        // no other session has a lease on them; nil for changes that were made under leases
	wanted   []uint64         // see metapb.Mutation
	cuts     map[int][]uint64 // by command: see metapb.MutationReply
	advice   admission.Advice
	ends     []func() // undo what the steps have locked, the last first
}

// Mutate carries out a client's changes.
func (s *Server) Mutate(ctx context.Context, req *metapb.MutateRequest) (*metapb.MutateReply, error) {
	if req.Session == 0 || len(req.Mutations) > mutationsMax {
		return nil, status.Errorf(codes.InvalidArgument, "session %d with %d changes: want a session, and at most %d", req.Session, len(req.Mutations), mutationsMax)
	}
	size := proto.Size(req)
	if err := group.Bound("bytes of changes", size, mutateBytesMax); err != nil {
		return nil, err
	}
	// Before the term is taken over, nothing notes which files are opened, and the clock may be behind that of the last
	// leader.
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if rpc.Identity(ctx).Area == rpc.NoArea { // the session of this node has ended
		return &metapb.MutateReply{Expired: true}, nil
	}
	if err := s.refuseUnvouched(); err != nil {
		return nil, err
	}
	reply, err := l.intake.Join(ctx, req, func() (*metapb.MutateReply, error) {
		return (&mutation{l: l, req: req, size: size, session: dfs.SessionID(req.Session)}).serve(ctx)
	})
	if errors.Is(err, admission.ErrBusy) {
		s.metrics.refused.WithLabelValues("busy").Inc()
	}
	return reply, err
}

// serve takes a client's request through all steps.
func (m *mutation) serve(ctx context.Context) (*metapb.MutateReply, error) {
	s := m.l.s
	defer s.metrics.mutate(len(m.req.Mutations), time.Now())
	defer m.end()
	if expired, err := m.begin(ctx); err != nil || expired {
		return &metapb.MutateReply{Expired: true}, err
	}
	if err := m.decode(ctx); err != nil {
		return nil, err
	}
	if err := m.confine(ctx); err != nil {
		return nil, err
	}
	pass, err := m.passFences(m.commands) // before such a command recalls leases, or is divided into steps
	if pass.End(); err != nil {
		return nil, err
	}
	if err := m.lockWithinQuotas(ctx); err != nil {
		if y, is := errors.AsType[lease.Yield](err); is {
			return &metapb.MutateReply{Replies: []*metapb.MutationReply{{Errno: uint32(dfs.ESTALE), Yield: uint64(y.Folder)}}}, nil
		}
		return nil, err
	}
	if err := m.keepAppendOnly(); err != nil {
		return nil, err
	}
	allowed, refused, err := s.withinSpace(ctx, m.req.Mutations, m.commands)
	if err != nil {
		return nil, err
	}
	if err := m.divide(ctx, allowed); err != nil {
		return nil, err
	}
	replies, err := m.propose(allowed)
	if err != nil {
		return nil, err
	}
	return m.answer(replies, refused)
}

// end unlocks what the steps have locked.
func (m *mutation) end() {
	for _, end := range slices.Backward(m.ends) {
		end()
	}
}

// begin waits for the end of the grace period. Changes that the session made under leases do not wait, unless the
// session is fenced. They have expired when other sessions may have changed the same meanwhile, and end the session.
func (m *mutation) begin(ctx context.Context) (expired bool, err error) {
	l := m.l
	if !m.req.Leased {
		// A late commit of an ended session must recall nothing. The client's next session may have the lease, and would
		// keep it until this commit is answered.
		err := l.leases.Ready(ctx)
		return l.leases.IsGone(m.session) && l.s.reportsEnd(m.req, m.session), err
	}
	done, ok := l.leases.Admit(m.session)
	if !ok {
		return false, rpc.Unavailable("the session is being ended")
	}
	if !l.leases.Honours(m.session, m.req.LeaseTerm) {
		done()
		l.s.logger.Warn("session ended: it came too late with changes made under leases of the last leader", "session", m.session)
		return true, l.s.failure(l.closeSession(ctx, m.session))
	}
	m.ends = append(m.ends, done)
	return false, nil
}

// decode makes commands of the request, and registers the files that they open.
func (m *mutation) decode(ctx context.Context) error {
	l := m.l
	m.commands = make([]meta.Command, len(m.req.Mutations))
	now := l.s.now()
	for i, x := range m.req.Mutations {
		op, err := operation(x)
		if err != nil {
			return status.Error(codes.InvalidArgument, err.Error())
		}
		if x.GetClosed() != nil && l.s.node.Level() < format.Feed {
			return status.Errorf(codes.InvalidArgument, "a report of closed files needs format level %d", format.Feed)
		}
		m.wanted = append(m.wanted, x.Wanted[:min(len(x.Wanted), wantedMax-len(m.wanted))]...)
		if policy, ok := op.(*meta.SetPolicy); ok {
			refused, err := l.keeper.PrepareLayout(ctx, policy.Layout, policy.KeepTimes)
			if err != nil {
				return err
			}
			if refused != dfs.OK {
				policy.Layout = 0 // the state refuses it with EINVAL, and remembers the answer
			}
		}
		m.commands[i] = meta.Command{Session: m.session, Seq: x.Seq, Acked: m.req.Acked, Time: now, Cred: rpc.CredFromProto(x.Cred), Op: op}
		if len(x.Premises) > 0 && l.s.node.Level() >= format.Premises {
			m.commands[i].Premises = premisesOf(x)
		}
		if t := rpc.TimeFromProto(x.Time); m.req.Leased && x.Time != nil && t.Nsec < 1e9 && believable(op, now.Sec-t.Sec) {
			m.commands[i].Time, m.commands[i].Dated = t, true
		}
		for _, f := range l.leases.RangedCommits(&m.commands[i]) {
			if f.Mtime != (dfs.Time{}) { // a later write of another session may be committed already
				f.Mtime, f.Ctime = now, now
			}
		}
		if c, ok := op.(*meta.Create); ok && x.GetCreate().Open {
			l.opened(m.session, c.Ino) // before it exists, so that it cannot be freed in between
		}
	}
	return nil
}

func premisesOf(x *metapb.Mutation) (out access.Premises) {
	for _, p := range x.Premises[:min(len(x.Premises), access.PremisesMax)] {
		out = append(out, access.Premise{Ino: dfs.Ino(p.Ino), Mode: p.Mode, UID: p.Uid, GID: p.Gid, Owners: p.Owners[:min(len(p.Owners), access.PremisesMax)]})
	}
	return out
}

// lock excludes other sessions from what the commands change, and from locks of the same files.
func (m *mutation) lock(ctx context.Context) error {
	if !m.req.Leased {
		if len(m.req.Mutations) == 1 {
			ctx = lease.WithLocked(ctx, m.req.Mutations[0].Locked)
		}
		inos, done, err := m.l.exclude(ctx, m.session, m.commands, m.wanted)
		if err != nil {
			return err
		}
		m.inos, m.ends = inos, append(m.ends, done)
	} else if err := m.adoptCreated(ctx); err != nil {
		return err
	}
	done, err := m.l.beginLocks(ctx, m.req, m.commands)
	if err == nil {
		m.ends = append(m.ends, done)
	}
	return err
}

// adoptCreated records the leases on the inodes that the session has created in memory.
func (m *mutation) adoptCreated(ctx context.Context) error {
	inos := lease.Created(m.commands)
	if len(inos) == 0 {
		return nil
	}
	if err := m.l.s.node.LocalRead(func(v meta.View) error {
		s, _, err := v.Session(m.session) // with other numbers, a tenant could recall any lease
		inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return !lease.Owns(&s, ino) })
		return err
	}); err != nil {
		return m.l.s.failure(err)
	}
	return m.l.leases.Adopt(ctx, m.session, inos)
}

// propose commits commands in this term only, because the next leader grants leases of its own.
//
// It waits until the commands are applied or never will be, even if the client gives up. Until then the leader must grant
// no lease on what they change, and the session's fence waits.
func (m *mutation) propose(commands []meta.Command) ([]meta.Reply, error) {
	pass, err := m.passFences(commands)
	defer pass.End()
	if err != nil {
		return nil, err
	}
	done := m.l.intake.Turn(m.session, len(commands), m.size)
	replies, err := m.l.s.node.ProposeIn(m.l.ctx, m.l.term, commands)
	m.advice = done()
	m.l.leases.NoteChanged(m.commands)
	if slices.ContainsFunc(commands, func(c meta.Command) bool { return !meta.TraitsOf(c.Op).Quiet }) {
		m.l.history.NoteChange()
	}
	return replies, m.l.s.failure(err)
}

// change carries out changes of names and attributes that the leader makes for an admin or a user.
func (l *leadership) change(ctx context.Context, cred dfs.Cred, ops []meta.Op) ([]meta.Reply, error) {
	m := &mutation{l: l, req: &metapb.MutateRequest{}}
	return m.own(ctx, cred, ops, m.lockWithinQuotas)
}

// own is change with a way to lock.
func (m *mutation) own(ctx context.Context, cred dfs.Cred, ops []meta.Op, lock func(context.Context) error) ([]meta.Reply, error) {
	l := m.l
	defer m.end()
	for _, op := range ops {
		m.commands = append(m.commands, meta.Command{Time: l.s.now(), Cred: cred, Op: op})
	}
	if l.s.space.full.Load() {
		return nil, dfs.ENOSPC
	}
	if err := lock(ctx); err != nil {
		return nil, err
	}
	replies, err := m.propose(m.commands)
	for i := range replies {
		l.suspect(m.session, replies[i].Orphaned...)
	}
	return replies, err
}

// answer takes over what the commands have changed, and grants leases on it. refused says for which commands there was
// no space; it may be nil.
func (m *mutation) answer(replies []meta.Reply, refused []bool) (*metapb.MutateReply, error) {
	l := m.l
	out := &metapb.MutateReply{Replies: make([]*metapb.MutationReply, len(replies)), QueuedNanos: int64(m.advice.Queued), Share: uint32(m.advice.Share)}
	for i := range replies {
		r := &replies[i]
		switch {
		case r.Expired:
			return &metapb.MutateReply{Expired: true}, nil
		case r.Duplicate:
			return nil, status.Errorf(codes.FailedPrecondition, "sequence %d was acknowledged before: its answer is forgotten", m.commands[i].Seq)
		}
		if refused != nil && refused[i] && r.Errno == dfs.EINVAL { // else it was carried out before
			r.Errno = dfs.ENOSPC
		}
		if op, is := m.commands[i].Op.(*meta.Rename); is && r.Errno == dfs.EXDEV {
			if stays, err := l.objects.MustStay(l.ctx, op.Parent, op.Name); err != nil {
				return nil, err
			} else if stays {
				r.Errno = dfs.EBUSY
			}
		} else if is && r.Errno == dfs.OK {
			if err := l.objects.Renamed(l.ctx, op); err != nil {
				return nil, err
			}
		}
		m.applied(i, r, out)
	}
	if m.req.Leased {
		return out, l.addCommitted(m.commands, replies, out)
	}
	if err := l.fill(out.Leases); err != nil {
		return nil, err
	}
	changed, err := l.grantChanged(m.session, m.inos, len(m.wanted) > 0)
	out.Leases = append(out.Leases, changed...)
	return out, err
}

// applied takes over what command i has changed, and adds its reply.
func (m *mutation) applied(i int, r *meta.Reply, out *metapb.MutateReply) {
	l := m.l
	if out.Replies[i] = replyToProto(r); r.StaleMap {
		out.Replies[i].Cuts = m.cuts[i]
	}
	create, _ := m.commands[i].Op.(*meta.Create)
	if create != nil && m.req.Mutations[i].GetCreate().Open {
		l.created(m.session, create.Ino, r, out.Replies[i])
	}
	for _, ino := range r.Orphaned {
		// Under a lease a session opens files without a request.
		if l.leases.HasLease(m.session, ino) {
			l.opened(m.session, ino)
			out.Opened = append(out.Opened, uint64(ino))
		}
	}
	l.suspect(m.session, r.Orphaned...)
	if file, owner := r.Outdoes, m.commands[i].Cred.UID; file != nil {
		l.Go(func() { l.removeReplaced(*file, owner) })
	}
	if op, is := m.commands[i].Op.(*meta.SetLock); is && r.Errno == dfs.OK {
		l.locks.Took(m.session, op.Ino, op.Lock)
	}
	if create != nil && r.Errno == dfs.OK && r.Attr != nil && !r.Existed {
		out.Leases = append(out.Leases, l.leases.GrantCreated(m.session, r.Attr.Ino)...)
	}
}

// Bounds of the time that a client gives a change, in seconds.
const (
	clockAhead   = 2
	removalsLate = 15 * 60
)

// believable reports whether a change may be dated so many seconds ago. The date of a removal decides when the trash frees
// the file, so a mount with a wrong clock must not choose it.
func believable(op meta.Op, ago int64) bool {
	return ago >= -clockAhead && (ago <= removalsLate || !meta.TraitsOf(op).Ages)
}

// grantChanged gives the session leases on what it has changed, with attributes.
func (l *leadership) grantChanged(session dfs.SessionID, inos []dfs.Ino, wanted bool) ([]*metapb.Lease, error) {
	if len(inos) == 0 || !l.leases.IsAttached(session) {
		return nil, nil
	}
	leases := l.leases.GrantChanged(session, inos, wanted)
	// The session may have old leases on the rest. Their attributes are sent too.
	for _, ino := range inos {
		if !slices.ContainsFunc(leases, func(g *metapb.Lease) bool { return g.Ino == uint64(ino) }) {
			leases = append(leases, &metapb.Lease{Ino: uint64(ino)})
		}
	}
	return leases, l.fill(leases)
}

// fill adds attributes to leases.
func (l *leadership) fill(leases []*metapb.Lease) error {
	if len(leases) == 0 {
		return nil
	}
	return l.s.failure(l.s.node.LocalRead(func(v meta.View) error {
		for _, lease := range leases {
			attr, err := v.GetAttr(dfs.Ino(lease.Ino))
			if _, failure := verdict(err); failure != nil {
				return failure
			}
			if err == nil {
				lease.Attr = rpc.AttrToProto(&attr)
			}
		}
		return nil
	}))
}

// addCommitted adds the attributes of files to the reply, after commits of several files.
func (l *leadership) addCommitted(commands []meta.Command, replies []meta.Reply, out *metapb.MutateReply) error {
	var leases []*metapb.Lease
	for i := range commands {
		if op, ok := commands[i].Op.(*meta.Commit); ok && len(op.Files) > 1 && replies[i].Errno == dfs.OK && !replies[i].StaleMap {
			for _, f := range op.Files {
				leases = append(leases, &metapb.Lease{Ino: uint64(f.Ino)})
			}
		}
	}
	out.Leases = append(out.Leases, leases...)
	return l.fill(leases)
}

// created moves the registration of an open(O_CREAT) to the inode that it opened. If that inode has lost its name
// since and is being freed, the reply is ESTALE.
func (l *leadership) created(session dfs.SessionID, wanted dfs.Ino, r *meta.Reply, out *metapb.MutationReply) {
	if r.Attr != nil && r.Attr.Ino == wanted {
		return
	}
	l.released(session, wanted)
	if r.Attr == nil {
		return
	}
	if _, ok := l.opened(session, r.Attr.Ino); !ok {
		out.Errno, out.Attr = uint32(dfs.ESTALE), nil
	}
}

func replyToProto(r *meta.Reply) *metapb.MutationReply {
	out := &metapb.MutationReply{Errno: uint32(r.Errno), Existed: r.Existed, StaleMap: r.StaleMap, Token: r.Token, More: r.More, Copied: r.Copied}
	if r.Attr != nil {
		out.Attr = rpc.AttrToProto(r.Attr)
	}
	if r.Inodes.Len() > 0 {
		out.Inodes = rangeToProto(r.Inodes)
	}
	if r.Chunks.Len() > 0 {
		out.Chunks = rangeToProto(r.Chunks)
	}
	return out
}

func rangeToProto(r meta.Range) *metapb.IDRange { return &metapb.IDRange{From: r.From, To: r.To} }
