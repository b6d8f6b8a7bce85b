// Package objects is the leader's part of S3. It finds, lists and changes files by bucket and key, and keeps the access keys
// and the buckets. It grants no leases on files, and recalls those of mounts. docs/internals/s3.md explains the whole.
package objects

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/singleflight"

	"dfs"
	"dfs/internal/base/longmutex"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/certs"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/meta/s3/listing"
	"dfs/meta/tree/quota"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Config is what a Leader needs of the other parts of its term.
type Config struct {
	Quotas *quota.Keeper
	Certs  *certs.Leader

	// Exclude recalls all leases on what commands change, and lets no session get one until done.
	Exclude func(ctx context.Context, commands []meta.Command) (done func(), err error)
	// Propose commits commands of a session, which take so many bytes.
	Propose func(session dfs.SessionID, commands []meta.Command, bytes int) ([]meta.Reply, error)
	// Open registers a file as open. ok is false when the file is being freed.
	Open       func(dfs.SessionID, dfs.Ino) (before, ok bool)
	Commit     func(*metapb.Commit) (meta.Op, error)
	Cred       func(session uint64, p *metapb.Cred) dfs.Cred
	Stepping   func() bool // some file is between the steps of a cut
	AwaitSteps func(ctx context.Context, inos ...dfs.Ino) error
	Age        func(file *dfs.Attr, to dfs.Layout, due func(meta.View) bool) // see rewrite.Aging.Offer
	Mirrored   func(ctx context.Context, path string) bool                   // a mirror is at, above or below it
	// Subscribe is webhooks.Leader.Subscribe.
	Subscribe func(v meta.View, bucket string, settings map[string][]byte) ([]meta.Entry, error)
}

// Leader serves gateways for one term.
type Leader struct {
	term     *leader.Term
	group    *group.Group
	cfg      Config
	roots    roots
	sorted   listing.Sorted
	marks    bookmarks
	marking  singleflight.Group // by the folder of a bucket
	moves    wait.Kick          // a request has met a folder that has moved
	ordering longmutex.Mutex    // held over the proposal of an Order, so that several do not share a batch
	expiring longmutex.RWMutex  // see holdRules
}

// Lead returns the Leader of a term.
func Lead(t *leader.Term, cfg Config) *Leader {
	l := &Leader{term: t, group: t.Group(), cfg: cfg, marks: newBookmarks(), moves: wait.NewKick()}
	t.Go(l.followLoop)
	return l
}

// Service serves metapb.ObjectsServer.
type Service struct {
	metapb.UnimplementedObjectsServer

	Group  *group.Group
	Leader func() *Leader // returns nil while this master does not lead
}

// serving returns the leader, after its grace period.
func (s *Service) serving(ctx context.Context) (*Leader, error) {
	l := s.Leader()
	if l == nil {
		return nil, s.Group.NotReady()
	}
	return l, l.term.Leases.Ready(ctx)
}

// groupsMax bounds the groups of a user.
const groupsMax = 1024

func (l *Leader) scope(session uint64, p *metapb.Scope) (*listing.Scope, error) {
	s := &listing.Scope{
		Cred: l.cfg.Cred(session, p.GetActor().GetCred()), Path: string(p.GetPath()), Home: string(p.GetActor().GetPath()), Snapshot: p.GetSnapshot(),
		Uploads: p.GetUploads(), Guest: p.GetGuest(), ByACL: p.GetByAcl(), Folder: dfs.Ino(p.GetFolder()), HomeFolder: dfs.Ino(p.GetActor().GetFolder()),
		KeyMade: meta.Made{Sec: p.GetKeyMade(), NextSnapshot: p.GetKeyNextSnapshot()},
	}
	s.Cred.Checked, s.ByRules = false, p.GetRulesOf() != ""
	return s, cmp.Or(group.Bound("groups", len(s.Cred.Groups), groupsMax), group.Bound("bytes of a path", max(len(s.Path), len(s.Home), len(s.Snapshot)), dfs.PathMax))
}

// moment is what the leader notes before a read, to learn afterwards whether the read holds.
type moment struct {
	downgrades uint64
	stepping   bool
}

func (l *Leader) now() moment { return moment{l.term.Leases.Downgrades(), l.cfg.Stepping()} }

// flush has mounts send their changes of some inodes. quiet says that they have had none since a moment.
func (l *Leader) flush(ctx context.Context, since moment, inos []dfs.Ino) (quiet bool, err error) {
	if quiet, err = l.term.Leases.Downgrade(ctx, since.downgrades, inos); err == nil && (since.stepping || l.cfg.Stepping()) {
		return false, l.cfg.AwaitSteps(ctx, inos...)
	}
	return quiet, err
}

// flushed calls read until mounts have sent their changes of all inodes that it has seen. Mostly that is once.
func (l *Leader) flushed(ctx context.Context, read func() (seen []dfs.Ino, err error)) error {
	for clear := map[dfs.Ino]bool{}; ctx.Err() == nil; {
		began := l.now()
		seen, answer := read()
		if answer != nil && !rpc.IsVerdict(answer) {
			return answer
		}
		seen = slices.DeleteFunc(seen, func(ino dfs.Ino) bool { return clear[ino] })
		quiet, err := l.flush(ctx, began, seen)
		if l.term.Context().Err() != nil { // the next term has other leases
			return l.term.NotReady()
		}
		if err != nil || quiet || len(seen) == 0 {
			return cmp.Or(err, answer)
		}
		for _, ino := range seen {
			clear[ino] = true
		}
	}
	return rpc.Unavailable("mounts change the folders faster than the leader reads them: %v", ctx.Err())
}

// viewer is a way to read the state: group.Group.Read, or Leader.readLong.
type viewer func(context.Context, func(meta.View) error) error

func (l *Leader) readLong(ctx context.Context, fn func(meta.View) error) error {
	return l.group.ReadLong(ctx, func(v meta.View) error { return fn(v.Within(rpc.Identity(ctx).Area)) })
}

// inBucket calls fn with a bucket that has all changes of mounts. It may do so several times.
func (l *Leader) inBucket(ctx context.Context, read viewer, s *listing.Scope, fn func(*listing.Bucket) error) error {
	return l.flushed(ctx, func() (seen []dfs.Ino, err error) {
		err = read(ctx, func(v meta.View) error {
			k, err := l.open(v, s)
			if err == nil {
				err = fn(k)
			}
			seen = k.Seen
			return err
		})
		return seen, err
	})
}
