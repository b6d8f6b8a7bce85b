package mirrors

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/internal/transfer/exclude"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/history/delta"
	"dfs/meta/leader"
	"dfs/proto/mirrorpb"
	"dfs/rpc"
)

// Bounds of deltas.
const (
	pairsMax    = 32               // whose guides stay between their pages
	pairIdle    = 5 * time.Minute  // after which a guide goes
	pagesAtOnce = 2                // each takes a core, and memory while it makes a guide
	retryWithin = 20 * time.Second // a guide may take longer than a try of the call, so the work goes on for the next try
	fillAgain   = time.Hour        // snapshots keep old rows without backlinks, which would ask for the same walk again and again
)

var (
	workerPage = delta.Limits{Bytes: 512 << 10, Names: 20000, Extents: 4096}
	userPage   = delta.Limits{Bytes: leader.UserAnswerMax / 2, Names: 20000, Extents: 256, Path: 12 << 10} // a mount takes questions of 16 KiB
)

// deltas answers requests for pages.
type deltas struct {
	term     *leader.Term
	cores    *semaphore.Weighted
	unhinted leader.Worklist[dfs.Ino] // trees with inodes that lack backlinks
	fill     wait.Kick

	mu    sync.Mutex
	pairs map[delta.Key]*pair
}

// pair is a delta that callers are reading.
type pair struct {
	*delta.Pair
	turn *semaphore.Weighted

	// Guarded by deltas.mu.
	callers int
	left    time.Time // of the last caller
}

func newDeltas(t *leader.Term) *deltas {
	return &deltas{term: t, cores: semaphore.NewWeighted(pagesAtOnce), fill: wait.NewKick(), pairs: map[delta.Key]*pair{}}
}

// Answer returns a page of a folder's delta to a user of a mount.
func (l *Leader) Answer(ctx context.Context, cred dfs.Cred, folder dfs.Ino, question []byte) (*mirrorpb.DeltaReply, error) {
	req := &mirrorpb.DeltaRequest{}
	if proto.Unmarshal(question, req) != nil || req.Content {
		return nil, dfs.EINVAL
	} else if req.InMirror {
		return &mirrorpb.DeltaReply{}, l.refuseImport(ctx, folder)
	} else if req.Published {
		return &mirrorpb.DeltaReply{}, l.refuseIf(ctx, cred, folder, isPublished)
	} else if b := req.Bypass; b != nil {
		return &mirrorpb.DeltaReply{}, l.refuseIf(ctx, cred, folder, func(v meta.View, folder dfs.Ino) (bool, error) {
			return isBypassed(v, dfs.Ino(b.Closed), folder, string(b.Missing))
		})
	} else if req.Ruled {
		return &mirrorpb.DeltaReply{}, l.refuseIf(ctx, cred, folder, hasRules)
	} else if req.Restoring {
		return &mirrorpb.DeltaReply{}, l.noteRestore(ctx, cred, folder)
	} else if req.Unfinished {
		return &mirrorpb.DeltaReply{}, l.refuseUnfinished(ctx, folder, string(req.Prefix))
	} else if req.Versioned {
		return &mirrorpb.DeltaReply{}, l.refuseVersionsBelow(ctx, cred, folder, req.Exclude)
	} else if req.Flush {
		return &mirrorpb.DeltaReply{}, l.flushFor(ctx, cred, folder)
	}
	req.Top, cred.Checked = uint64(folder), false
	return l.deltas.page(ctx, delta.Caller{Within: rpc.Identity(ctx).Area, Cred: cred}, req, userPage)
}

// flushFor fails with EBUSY if a mount that sees a folder does not write back.
func (l *Leader) flushFor(ctx context.Context, cred dfs.Cred, folder dfs.Ino) error {
	if !access.IsRoot(&cred) {
		return dfs.EPERM
	}
	var a dfs.Attr
	if err := l.group.Read(ctx, func(v meta.View) (err error) { a, err = v.GetAttr(folder); return err }); err != nil {
		return err
	}
	late, err := l.cfg.History.FlushSubvolume(ctx, a.Area)
	if len(late) > 0 {
		return dfs.EBUSY
	}
	return err
}

func (d *deltas) page(ctx context.Context, who delta.Caller, req *mirrorpb.DeltaRequest, limits delta.Limits) (reply *mirrorpb.DeltaReply, err error) {
	if exclude.Check(req.Exclude) != nil || exclude.Check(req.FromExclude.GetList()) != nil || dfs.Ino(req.Top).IsHidden() {
		return nil, dfs.EINVAL
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := d.use(ctx, delta.Key{Top: dfs.Ino(req.Top), From: req.From, To: req.To})
	for _, s := range []*semaphore.Weighted{p.turn, d.cores} {
		if s.Acquire(ctx, 1) != nil {
			return nil, rpc.Unavailable("the leader is busy with other deltas")
		}
		defer s.Release(1)
	}
	err = d.term.Group().ReadLong(d.term.Context(), func(v meta.View) (err error) {
		if reply, err = p.Page(v, who, req, limits); errors.Is(err, delta.ErrTooLarge) {
			err = errors.Join(err, dfs.E2BIG)
		}
		return err
	})
	if p.Unhinted {
		d.unhinted.Add(p.Top)
		d.fill.Wake()
	}
	return reply, err
}

// use returns the pair of a key, and counts the caller until its context ends.
func (d *deltas) use(ctx context.Context, k delta.Key) *pair {
	p := &pair{turn: semaphore.NewWeighted(1), left: time.Now()}
	p.Pair = delta.New(k, func() error { return cmp.Or(d.term.Context().Err(), d.abandoned(p)) })
	d.mu.Lock()
	defer d.mu.Unlock()
	if known := d.pairs[k]; known != nil {
		p = known
	} else {
		var oldest *pair
		for _, other := range d.pairs {
			if oldest == nil || other.left.Before(oldest.left) {
				oldest = other
			}
		}
		if d.pairs[k] = p; len(d.pairs) > pairsMax {
			delete(d.pairs, oldest.Key)
		}
	}
	p.callers++
	context.AfterFunc(ctx, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		p.callers, p.left = p.callers-1, time.Now()
	})
	return p
}

func (d *deltas) abandoned(p *pair) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.callers == 0 && time.Since(p.left) > retryWithin {
		return context.Canceled
	}
	return nil
}

func (d *deltas) forgetIdle() {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.pairs, func(_ delta.Key, p *pair) bool { return p.callers == 0 && time.Since(p.left) > pairIdle })
}

// AddBacklinks has the old inodes below a folder get their backlinks soon. The change feed needs them too.
func (l *Leader) AddBacklinks(top dfs.Ino) {
	l.deltas.unhinted.Add(top)
	l.deltas.fill.Wake()
}

// addBacklinks walks the trees in which a delta has met inodes from below format.Backlinks, so that later deltas are cheap.
func (d *deltas) addBacklinks() {
	filled := map[dfs.Ino]time.Time{}
	for d.fill.Wait(d.term.Context(), fillAgain) {
		maps.DeleteFunc(filled, func(_ dfs.Ino, at time.Time) bool { return time.Since(at) > fillAgain })
		for _, top := range d.unhinted.Take() {
			if filled[top].IsZero() && d.term.Group().Node().Level() >= format.Backlinks {
				d.term.Log("cannot prepare old files for deltas", d.addBacklinksBelow(top))
				filled[top] = time.Now()
			}
		}
	}
}

// addBacklinksBelow recalls no lease, and leaves half of the log's time to programs.
func (d *deltas) addBacklinksBelow(top dfs.Ino) (err error) {
	for search := delta.NewSearch(top); err == nil && !search.Ended() && !d.term.Full(); {
		began, op := time.Now(), &meta.AddBacklinks{}
		err = d.term.Group().Node().Frozen(func(v meta.View) (err error) {
			op.Entries, err = search.Next(v)
			return err
		})
		if err == nil && len(op.Entries) > 0 {
			err = d.term.Group().Carry(d.term.Context(), op)
		}
		err = cmp.Or(err, wait.Pause(d.term.Context(), time.Since(began)))
	}
	return err
}
