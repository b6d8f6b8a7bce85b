package objects

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/meta/s3/listing"
	"dfs/meta/tree/quota"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of a request.
const (
	changesMax     = 4096
	changeBytesMax = 2 << 20
)

// batch is a request for changes. The leader refuses a change by a command too, so a repeated request gets its first answer.
type batch struct {
	*Leader
	req       *metapb.ChangeObjectsRequest
	scopes    []*listing.Scope
	commands  []meta.Command
	root      string        // of the caller, if it removes keys
	staying   listing.Roots // likewise
	late      bool          // sharedPatience is over
	unguarded bool          // the guard against wrong clocks allows deletions
	ends      []func()      // undo what is locked and reserved

	versioned map[*metapb.ObjectChange]bool // its own bucket has versions, and not just one around it
}

// ChangeObjects carries out a gateway's changes.
func (s *Service) ChangeObjects(ctx context.Context, req *metapb.ChangeObjectsRequest) (*metapb.MutateReply, error) {
	size := proto.Size(req)
	if req.Session == 0 || len(req.Changes) > changesMax || size > changeBytesMax {
		return nil, status.Errorf(codes.InvalidArgument, "want a session, and at most %d changes with %d bytes", changesMax, changeBytesMax)
	}
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	if err := l.term.Need(ctx, format.Objects); err != nil {
		return nil, l.group.Failure(err)
	}
	b := &batch{Leader: l, req: req, scopes: make([]*listing.Scope, len(req.Changes)), commands: make([]meta.Command, len(req.Changes))}
	b.versioned = map[*metapb.ObjectChange]bool{}
	for i, c := range req.Changes {
		if c.Kind == metapb.ObjectChange_REMOVE_VERSION {
			c.Kind = metapb.ObjectChange_UNPUBLISH
		}
		if b.scopes[i], err = l.scope(req.Session, c.Scope); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(req.Changes, mayRemoveFolders) {
		if b.root, err = l.rootOf(ctx); err == nil {
			var all *rootsAfter
			all, err = l.allRoots(ctx)
			b.staying = all.Roots
		}
		if err != nil {
			return nil, err
		}
	}
	defer b.end()
	if req.Shared {
		err = b.prepareShared(ctx)
	} else {
		err = b.prepareWhole(ctx)
	}
	if err == nil {
		err = b.holdRules(ctx)
	}
	if err != nil {
		return nil, err
	}
	session, now := dfs.SessionID(req.Session), l.group.Now()
	for i := range b.commands {
		b.commands[i].Time = now
		if d, is := b.commands[i].Op.(*meta.Draft); is {
			l.cfg.Open(session, d.Ino) // before it exists, so that it cannot be freed in between
		}
	}
	replies, err := l.cfg.Propose(session, b.commands, size)
	if err != nil {
		return nil, err
	}
	return b.answer(replies)
}

func mayRemoveFolders(c *metapb.ObjectChange) bool {
	return c.Kind == metapb.ObjectChange_UNPUBLISH && !c.Scope.GetUploads() && slices.Contains(c.Key, '/')
}

func (b *batch) end() {
	for _, end := range slices.Backward(b.ends) {
		end()
	}
	b.ends = nil
}

// sharedPatience is how long the PUTs of a gateway wait for each other. One may need a lease or a quota from a dead mount.
const sharedPatience = 100 * time.Millisecond

// prepareShared is prepareWhole, but after sharedPatience it refuses the objects.
func (b *batch) prepareShared(ctx context.Context) error {
	short, cancel := wait.Bound(ctx, sharedPatience)
	defer cancel()
	if err := b.prepareWhole(short); err == nil || short.Err() == nil || ctx.Err() != nil {
		return err
	}
	b.late = true
	return b.prepareWhole(ctx)
}

// prepareWhole repeats prepare until it is ready.
func (b *batch) prepareWhole(ctx context.Context) (err error) {
	for ready := false; !ready && err == nil; {
		b.end()
		ready, err = b.prepare(ctx)
	}
	return err
}

// prepare makes the commands, reserves room for them, and locks what they change. It reports false if a missing folder
// has come meanwhile, whose names it has not locked.
func (b *batch) prepare(ctx context.Context) (ready bool, err error) {
	err = b.flushed(ctx, func() (seen []dfs.Ino, err error) {
		b.unguarded = b.group.Guard().Allows() // not under the locks of a read
		err = b.group.Read(ctx, func(v meta.View) (err error) {
			seen, err = b.plan(v)
			return err
		})
		return seen, err
	})
	if err == nil && b.term.Rules()&dfs.RuleQuotas != 0 {
		err = b.withinQuotas(ctx) // first, because mounts may need the inodes to return their grants
	}
	if err != nil {
		return false, err
	}
	done, err := b.cfg.Exclude(ctx, b.commands)
	if err != nil {
		return false, err
	}
	b.ends, ready = append(b.ends, done), true
	err = b.group.Read(ctx, func(v meta.View) error {
		for i := range b.commands {
			if p, is := b.commands[i].Op.(*meta.Publish); is && p.Deep() {
				deeper, err := listing.Deepens(v, p.Spot)
				if ready = ready && !deeper; err != nil {
					return err
				}
			}
		}
		return b.refuseEnded(v)
	})
	return ready, err
}

// refuseEnded refuses the completions of uploads that have ended. Else a delayed one would undo what the client did after its
// repetition. The names are locked by now, so no later change of the key overtakes one that passes.
func (b *batch) refuseEnded(v meta.View) error {
	for i, c := range b.req.Changes {
		if c.Part == 0 {
			continue
		}
		switch attr, err := v.GetAttr(dfs.Ino(c.Part)); {
		case err != nil && !rpc.IsVerdict(err):
			return err
		case err != nil || attr.Nlink == 0:
			b.commands[i].Op = &meta.Refuse{Errno: dfs.ESTALE}
		}
	}
	return nil
}

// plan makes a command of each change.
func (b *batch) plan(v meta.View) (seen []dfs.Ino, err error) {
	for i, c := range b.req.Changes {
		var op meta.Op
		switch scope := b.scopes[i]; {
		case c.Kind == metapb.ObjectChange_CHUNKS:
			op, err = b.cfg.Commit(&metapb.Commit{Chunks: c.Chunks.GetChunks()})
		case c.Kind != metapb.ObjectChange_UNPUBLISH && b.term.Full():
			err = dfs.ENOSPC
		case c.Condition.GetIno() != 0 && !b.allows(format.InodeConditions):
			err = dfs.EOPNOTSUPP
		case scope.Snapshot != "":
			err = dfs.EROFS
		case b.late && c.Kind == metapb.ObjectChange_PUBLISH:
			err = object.Waits
		default:
			var more []dfs.Ino
			op, more, err = b.operation(v, scope, c)
			seen = append(seen, more...)
		}
		errno, err := leader.Verdict(err)
		if err != nil {
			return nil, err
		}
		if errno != 0 {
			op = &meta.Refuse{Errno: dfs.Errno(errno)}
		}
		b.commands[i] = meta.Command{Session: dfs.SessionID(b.req.Session), Seq: c.Seq, Acked: b.req.Acked, Cred: b.scopes[i].Cred, Op: op}
	}
	return seen, nil
}

func (b *batch) operation(v meta.View, scope *listing.Scope, c *metapb.ObjectChange) (_ meta.Op, seen []dfs.Ino, _ error) {
	ino := dfs.Ino(c.Ino)
	if c.Drafted || c.Kind == metapb.ObjectChange_FILL || c.Kind == metapb.ObjectChange_SPLICE {
		if _, err := v.GetAttr(ino); err != nil { // a gateway recalls no lease outside its subvolume
			return nil, nil, err
		}
	}
	switch r := c.Copy; {
	case c.Kind == metapb.ObjectChange_FILL:
		return &meta.Fill{Ino: ino, Extents: rpc.ExtentsFromProto(c.Extents)}, nil, nil
	case c.Kind == metapb.ObjectChange_SPLICE:
		op := &meta.Splice{Range: meta.CopyRange{From: dfs.Ino(r.GetFrom()), FromOff: r.GetFromOff(), To: ino, ToOff: r.GetToOff(), Len: min(r.GetLen(), dfs.FileMax)}, Written: c.Written}
		if err := v.Shorten(&op.Range); err != nil {
			return op, nil, err
		}
		return op, nil, b.checkNoneGone(v, &op.Range)
	case len(c.Key) == 0 || len(c.Key) > object.UploadKeyMax:
		return nil, nil, dfs.EINVAL
	}
	k, err := b.open(v, scope)
	if err != nil {
		return nil, k.Seen, err
	}
	if k.Rule() != nil {
		b.versioned[c] = true
	}
	w, err := k.Way(string(c.Key))
	switch {
	case err != nil:
	case k.Rule() != nil && w.Dir.S3.Versions.Bucket != k.Folder && c.Kind != metapb.ObjectChange_DRAFT: // it would keep no version, as in a renamed folder of uploads
		err = object.InTheWay
	case k.Rule() == nil && (c.Lock != nil || c.Kind == metapb.ObjectChange_AMEND):
		err = object.NoLocks
	case scope.Uploads && c.Kind != metapb.ObjectChange_UNPUBLISH && !w.IsPrivateTo(scope.Cred.UID):
		err = object.InTheWay
	case c.Kind == metapb.ObjectChange_DRAFT:
		return &meta.Draft{Folder: w.Folder, Ino: ino, Layout: dfs.Layout(c.Layout), Size: min(c.Size, meta.Unlimited), Joins: c.Joins}, k.Seen, nil
	case c.Kind == metapb.ObjectChange_PUBLISH:
		rights, umask := b.rightsOf(c)
		op := &meta.Publish{
			Spot: w.Spot, If: conditionOf(c.Condition), Ino: ino, Drafted: c.Drafted, Layout: dfs.Layout(c.Layout), Subvolume: dfs.Ino(c.Area), Keeps: c.Written, Lock: lockOf(c.Lock),
			Extents: rpc.ExtentsFromProto(c.Extents), Umask: umask, Rights: rights, Digest: object.Digest{ETag: c.Etag, Checksum: c.Checksum}, Xattrs: rpc.XattrsFromProto(c.Xattrs),
		}
		if b.allows(format.Webhooks) {
			op.Origin = object.Origin(c.Origin)
		}
		if c.Part != 0 && b.allows(format.PublishedParts) {
			op.Parts, err = k.Parts(op.Xattrs)
		}
		return op, k.Seen, err
	case c.Kind == metapb.ObjectChange_AMEND:
		pick, _, err := b.pick(k, &w, c)
		return &meta.Amend{Spot: w.Spot, Pick: pick, Lock: lockOf(c.Lock), SetsRetention: c.SetsRetention, SetsHold: c.SetsHold}, k.Seen, err
	case c.Kind != metapb.ObjectChange_UNPUBLISH:
		err = dfs.EOPNOTSUPP
	case k.Rule() == nil && w.Dir.S3.Versions.Bucket != 0 && c.Version != 0:
		err = object.Nested
	case k.Rule() == nil && (w.Deep() || object.VersionID(c.Version) > object.NullVersion):
		err = dfs.ENOENT
	default:
		stays := cmp.Or(w.Deepest(path.Join(b.root, scope.Path), b.staying), k.Folder)
		op := &meta.DeleteObject{Spot: w.Spot, If: conditionOf(c.Condition), Bucket: stays, Above: w.Emptied(len(b.commands))}
		if k.Rule() != nil && c.Version != 0 {
			if op.Pick, op.Next, err = b.pick(k, &w, c); errors.Is(err, dfs.ENOENT) {
				err = k.Missed(&w, op.Pick.Version)
			} else if err == nil && scope.ByRules {
				err = b.mayExpire(k, &w)
			}
			op.Umask = c.Scope.GetActor().GetUmask()
		} else if k.Rule() != nil && b.term.Full() {
			if in, failure := k.Object(&w.Way); in == nil { // the marker would only add rows
				err = cmp.Or(failure, error(dfs.ENOSPC))
			}
		}
		return op, k.Seen, err
	}
	return nil, k.Seen, err
}

// checkNoneGone keeps a copy or a completion from replacing an object by lost bytes. The gateway then copies by reading, which
// fails only if the loss has hit these very bytes.
func (b *batch) checkNoneGone(v meta.View, r *meta.CopyRange) error {
	shares, err := query.SharesGone(v, r, b.term.Gone())
	if shares {
		return object.Foreign
	}
	return err
}

// rightsOf returns what bounds the permissions of a new object. Masters of older levels know only the umask.
func (b *batch) rightsOf(c *metapb.ObjectChange) (_ access.OldRights, umask uint32) {
	old := access.OldRights{Mode: c.Rights.GetMode(), GID: c.Rights.GetGid(), ACL: c.Rights.GetAcl(), Closed: c.Rights.GetClosed(), Restores: c.Rights.GetRestores(), UID: c.Rights.GetUid(), Version: c.Rights.GetVersion()}
	if umask = c.Scope.GetActor().GetUmask(); b.group.Node().Level() >= format.ObjectRights {
		return old, umask
	} else if old.Restricts() {
		umask |= 0o077
	}
	return access.OldRights{}, umask
}

// reserve finds room for commands in the quotas. With patient, mounts return their grants for that.
func (b *batch) reserve(ctx context.Context, commands []meta.Command, patient bool) (fits bool, err error) {
	var need map[meta.QuotaID]dfs.Use
	err = b.group.Read(ctx, func(v meta.View) (err error) {
		need, err = v.Growth(commands)
		return err
	})
	if err != nil || len(need) == 0 {
		return true, err
	}
	err = b.cfg.Quotas.FindRoom(ctx, need, patient, func(_ quota.Headroom, enough bool) error {
		if fits = enough; fits {
			b.ends = append(b.ends, b.term.Leases.Reserve(need))
		}
		return nil
	})
	return fits, err
}

// withinQuotas refuses only the commands that do not fit, because they are of many users. It waits only once: later it would
// wait for its own reservations.
func (b *batch) withinQuotas(ctx context.Context) error {
	commands := b.commands
	if fits, err := b.reserve(ctx, commands, true); err != nil || fits {
		return err
	}
	for i := range commands {
		if fits, err := b.reserve(ctx, commands[i:i+1], false); err != nil {
			return err
		} else if !fits {
			commands[i].Op = &meta.Refuse{Errno: dfs.EDQUOT}
		}
	}
	return nil
}

func (b *batch) answer(replies []meta.Reply) (*metapb.MutateReply, error) {
	out := &metapb.MutateReply{Replies: make([]*metapb.MutationReply, len(replies))}
	for i := range replies {
		r := &replies[i]
		switch b.term.Suspect(r.Orphaned...); {
		case r.Expired:
			return &metapb.MutateReply{Expired: true}, nil
		case r.Duplicate:
			return nil, status.Errorf(codes.FailedPrecondition, "sequence %d was acknowledged before: its answer is forgotten", b.commands[i].Seq)
		}
		if c := b.req.Changes[i]; c.Kind != metapb.ObjectChange_SPLICE && !b.versioned[c] {
			r.Copied = 0
		}
		if out.Replies[i] = (&metapb.MutationReply{Errno: uint32(r.Errno), StaleMap: r.StaleMap, Copied: r.Copied}); r.Attr != nil {
			out.Replies[i].Attr = rpc.AttrToProto(r.Attr)
		}
	}
	return out, nil
}
