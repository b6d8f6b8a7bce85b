package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Times of snapshots.
const (
	flushMax   = time.Minute      // for the mounts to flush
	flushBrief = 10 * time.Second // the same, for a caller that can do without late ones
	sweepEvery = time.Minute      // between looks for old rows to free, without a wake-up
)

// snapshots is what the leader knows of snapshots beside the state.
type snapshots struct {
	current   atomic.Bool  // nothing has changed since the last scheduled one
	missed    atomic.Int32 // scheduled ones that were due since the last, and were not created
	restoring atomic.Int32 // restores under way: the schedule removes no snapshot meanwhile
	sweep     wait.Kick    // there may be old rows to free

	rescheduled atomic.Bool // the schedule of some area has changed
}

// keep proposes a command of snapshots, trash or quotas, and raises the level for it. A refusal is a dfs.Errno.
func (l *leadership) keep(ctx context.Context, op meta.Op) (meta.Reply, error) {
	if err := l.need(ctx, meta.LevelOf(op)); err != nil {
		return meta.Reply{}, l.s.failure(err)
	}
	replies, err := keepAll(l, []meta.Op{op})
	if len(replies) == 0 {
		return meta.Reply{}, err
	}
	return replies[0], cmp.Or(err, replies[0].Errno.Err())
}

// createSnapshot has the mounts flush, and creates a snapshot. The schedule does without mounts that take too long.
func (l *leadership) createSnapshot(ctx context.Context, op *meta.PutSnapshot) (meta.Snapshot, error) {
	return snapshotter{l, flushMax, op.By == ""}.one(ctx, op)
}

// mountsText names sessions for people.
func (l *leadership) mountsText(ids []dfs.SessionID) string {
	const most = 5
	var names []string
	for _, id := range ids[:min(len(ids), most)] {
		_ = l.s.node.LocalRead(func(v meta.View) error { // without it, the text has the number only
			s, _, err := v.Session(id)
			names = append(names, fmt.Sprintf("the mount %s on %s (session %v)", cmp.Or(s.Mountpoint, "without a path"), s.Host, id))
			return err
		})
	}
	if len(ids) > most {
		names = append(names, fmt.Sprintf("%d more", len(ids)-most))
	}
	return strings.Join(names, ", ")
}

// removeSnapshot hides a snapshot, and has its old rows freed.
func (l *leadership) removeSnapshot(ctx context.Context, number uint64) error {
	defer l.snapshots.sweep.Wake()
	_, err := l.keep(ctx, &meta.RemoveSnapshot{Number: number})
	return err
}

// sweepOld frees the old rows of removed snapshots and purged files.
func (l *leadership) sweepOld() {
	for more := true; more; more = l.snapshots.sweep.Wait(l.ctx, sweepEvery) {
		l.log("cannot free what removed snapshots had", l.sweepAll())
	}
}

// sweepAll leaves half of the log's time to programs, unless space is needed now.
func (l *leadership) sweepAll() error {
	unswept := 0
	err := l.s.node.LocalRead(func(v meta.View) (err error) {
		unswept, err = v.Unswept()
		return err
	})
	for more := unswept > 0; more && err == nil; {
		began := time.Now()
		var r meta.Reply
		if r, err = l.s.propose(l.ctx, &meta.Sweep{}); !l.room.hurries() {
			wait.For(l.ctx, time.Since(began))
		}
		more = r.More
	}
	return err
}

func snapshotToProto(s *meta.Snapshot) *adminpb.Snapshot {
	return &adminpb.Snapshot{Number: s.Number, Name: s.Name, TimeNanos: s.Time.Time().UnixNano(), By: s.By,
		Area: uint64(s.Area), Path: []byte(s.Path), Held: s.Held}
}

// listSnapshots lists a page of the snapshots of an inode's area, for a user. It leaves out the paths of then.
func listSnapshots(v meta.View, ino dfs.Ino, after uint64) (*adminpb.SnapshotsReply, error) {
	a, err := v.GetAttr(ino)
	if err != nil {
		return nil, err
	}
	list, err := v.SnapshotsOf(a.Area)
	list = slices.DeleteFunc(list, func(s meta.Snapshot) bool { return s.Number <= after })
	out := &adminpb.SnapshotsReply{More: len(list) > answerEntries}
	for i := range min(len(list), answerEntries) {
		list[i].Path = ""
		out.Snapshots = append(out.Snapshots, snapshotToProto(&list[i]))
	}
	return out, err
}

// Snapshots lists snapshots.
func (s *Server) Snapshots(ctx context.Context, req *adminpb.SnapshotsRequest) (*adminpb.SnapshotsReply, error) {
	out := &adminpb.SnapshotsReply{}
	if req.Linked && rpc.Identity(ctx).Role != auth.Admin && !s.certs.Open() {
		return nil, status.Error(codes.PermissionDenied, "only an admin sees the names of files")
	}
	err := s.readLong(ctx, func(v meta.View) error {
		if req.Linked {
			linked, err := v.LinkedIn(dfs.Ino(req.Target.GetFolder()), ctx.Err)
			out.Linked, out.LinkedPaths = linked.Files, linkedPaths(linked)
			return err
		}
		list, err := selectSnapshots(v, req, out)
		var sizes map[uint64]uint64
		switch {
		case err != nil || !req.Sizes:
		case req.Folders || !slices.ContainsFunc(list, func(s meta.Snapshot) bool { return s.Area == 0 }):
			sizes, err = v.OnlyInAreas(list)
		default:
			sizes, err = v.OnlyIn()
		}
		for i := range list {
			if x := snapshotToProto(&list[i]); x.Number > req.After {
				x.Frees, out.Snapshots = sizes[x.Number], append(out.Snapshots, x)
			}
		}
		return err
	})
	return out, refusedFor(err)
}

// readLong is read for work that must not hold up changes.
func (s *Server) readLong(ctx context.Context, fn func(meta.View) error) error {
	if err := s.read(ctx, func(meta.View) error { return nil }); err != nil {
		return err
	}
	return s.failure(s.node.Frozen(fn))
}

// CreateSnapshot creates a snapshot for an admin.
func (s *Server) CreateSnapshot(ctx context.Context, req *adminpb.CreateSnapshotRequest) (*adminpb.Snapshot, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	return createNamed(ctx, l, req, 0)
}

// RemoveSnapshot removes a snapshot for an admin.
func (s *Server) RemoveSnapshot(ctx context.Context, req *adminpb.RemoveSnapshotRequest) (*adminpb.RemoveSnapshotReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if l.rules()&dfs.RuleSnapshots == 0 {
		return &adminpb.RemoveSnapshotReply{}, nil
	}
	return &adminpb.RemoveSnapshotReply{}, l.removeSnapshot(ctx, req.Number)
}

// ChangeSnapshots creates or removes a snapshot for root of a mount. Where there are certificates, only an admin removes one: a
// program that encrypts all files must not.
func (s *Server) ChangeSnapshots(ctx context.Context, req *metapb.ChangeSnapshotsRequest) (*metapb.ChangeSnapshotsReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	caller, asked := rpc.Identity(ctx), name(req.Name)
	var session meta.Session
	var old meta.Snapshot
	err = s.read(ctx, func(v meta.View) (err error) {
		if session, _, err = v.Session(dfs.SessionID(req.Session)); err == nil && req.Remove {
			old, err = v.SnapshotNamed(asked)
		}
		return err
	})
	switch {
	case err != nil:
	case dfs.Ino(req.Parent) != dfs.RootIno.In(dfs.SlotSnapshots) || session.ID == 0 || session.Restrict&dfs.ReadOnly != 0:
		err = dfs.EROFS
	case session.Restrict.Squash(rpc.CredFromProto(req.Cred)).UID != 0, req.Remove && caller.Role == auth.Mount && !s.certs.Open():
		err = dfs.EPERM
	case req.Remove && old.Name != asked:
		err = dfs.ENOTDIR
	case req.Remove && old.Held:
		err = dfs.EBUSY
	case req.Remove:
		err = l.removeSnapshot(ctx, old.Number)
		audited{s}.audit(ctx, err, "snapshot %d: remove", old.Number)
	case !meta.ValidSnapshotName(asked):
		err = dfs.EINVAL
	default:
		old, err = l.createSnapshot(ctx, &meta.PutSnapshot{Name: asked, By: "root", Nonce: req.Nonce})
		audited{s}.audit(ctx, err, "snapshot %d: create as %s", old.Number, asked)
	}
	errno, err := verdict(err)
	return &metapb.ChangeSnapshotsReply{Errno: errno}, err
}
