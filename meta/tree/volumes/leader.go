// Package volumes is the leader's part of volumes for container platforms. It makes, clones and removes them, keeps their
// snapshots, and admits nodes to them. Each call can be repeated, also under the next leader. See docs/internals/volumes.md.
//
// A call holds named locks over its proposals, in this order: the name of a volume, a snapshot or an admission, the files
// that an admission opens. The mutexes guard only maps.
package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/data/repair"
	"dfs/meta/history"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/meta/tree/bulk"
	"dfs/meta/tree/quota"
	"dfs/meta/tree/subvolume"
	"dfs/rpc"
)

// Config is what a Leader needs of the other parts of its term.
type Config struct {
	Subvolumes *subvolume.Keeper
	Quotas     *quota.Keeper
	History    *history.Keeper
	Trees      *bulk.Jobs
	Chunks     *repair.Keeper
	Rates      Rates

	Space      func(dfs.Class) (total, free uint64)       // of the chunk servers, raw
	SessionsOf func(admission uint64) []dfs.SessionID     // that were opened under an admission
	EndSession func(context.Context, dfs.SessionID) error // commits what a session has synced, and ends it
}

// Leader keeps the volumes for one term.
type Leader struct {
	term  *leader.Term
	group *group.Group
	cfg   Config

	locks    locks
	admitted admissions
	paths    paths
	untidy   wait.Kick
}

// Lead returns the Leader of a term. Load comes before its first call.
func Lead(t *leader.Term, cfg Config) *Leader {
	return &Leader{term: t, group: t.Group(), cfg: cfg, untidy: wait.NewKick()}
}

// Load reads the admissions that the last leader has left.
func (l *Leader) Load() error { return l.group.ReadLong(l.term.Context(), l.admitted.load) }

// Run begins the duty, which ends with the term.
func (l *Leader) Run() { l.term.Go(l.tidy) }

// workMax bounds a call that goes on without its caller.
const workMax = 2 * time.Minute

// begin takes the first lock of a call. From then on the call goes on if its caller gives up, so that a repeated call
// finds it further.
func (l *Leader) begin(caller context.Context, name lockName) (ctx context.Context, done func(), err error) {
	unlock, err := l.locks.lock(caller, name)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(caller), workMax)
	stop := context.AfterFunc(l.term.Context(), cancel)
	return ctx, func() { stop(); cancel(); unlock() }, nil
}

// folderOf returns the folder of a controller. It is 0 for an admin, who sees all volumes.
func folderOf(ctx context.Context) dfs.Ino { return rpc.Identity(ctx).Area }

// sees reports whether the caller may know of what is in a folder.
func sees(ctx context.Context, folder dfs.Ino) bool {
	return folderOf(ctx) == 0 || folderOf(ctx) == folder
}

// controlled returns the caller's folder for a call that makes something, and raises the level for that.
func (l *Leader) controlled(ctx context.Context) (dfs.Ino, error) {
	if folderOf(ctx) == 0 {
		return 0, status.Error(codes.PermissionDenied, "this needs a certificate with the role csi: run 'dfs auth token --role csi --path FOLDER'")
	}
	return folderOf(ctx), l.group.Failure(l.term.Need(ctx, format.Volumes))
}

// put writes an entry, or with nil removes it. The caller holds the lock of that entry.
func (l *Leader) put(table uint32, key uint64, row proto.Message) error {
	var e meta.Entry
	err := l.term.Read(func(v meta.View) (err error) {
		e, err = v.Entry(table, key)
		return err
	})
	if e.Revision, e.Value = e.Revision+1, nil; err == nil && row != nil {
		e.Value, err = proto.Marshal(row)
	}
	if err == nil {
		_, err = l.term.Keep(l.term.Context(), &meta.PutEntries{Entries: []meta.Entry{e}})
	}
	return l.group.Failure(err)
}

// confirm fails if this master leads no more.
func (l *Leader) confirm(ctx context.Context) error {
	return l.group.Read(ctx, func(meta.View) error { return nil })
}

// change carries out a command that makes or removes a volume. A refusal is a dfs.Errno.
func (l *Leader) change(ctx context.Context, op meta.Op) error {
	err := l.cfg.Trees.Order(ctx, op)
	if errors.Is(err, dfs.EBUSY) {
		return atWork("%d clones and removals are running, and this waits for one to end: see 'dfs jobs list'", meta.TreeJobsMax)
	}
	return err
}

// note adds an event to the audit log, and does not hold up the call for that.
func (l *Leader) note(ctx context.Context, format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	l.term.Go(func() { l.cfg.Trees.Audit(ctx, what) })
}

// atWork tells the caller to repeat its call.
func atWork(format string, args ...any) error { return status.Errorf(codes.Aborted, format, args...) }

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

func unmet(format string, args ...any) error {
	return status.Errorf(codes.FailedPrecondition, format, args...)
}

// failureOf drops a verdict, and keeps a failure.
func failureOf(err error) error {
	_, failure := leader.Verdict(err)
	return failure
}
