package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// A client that programs do not use rests: it has no leases and no streams, and sends few heartbeats. Its session, its
// locks and its open files stay. docs/internals/leases.md has the protocol.

// Times of resting.
const (
	restAfterDefault = 2 * time.Minute
	restBeat         = 10 * time.Second // between heartbeats, and a third of the session's time to live at most
	restLate         = 5 * time.Second  // a resting client whose heartbeat is so late counts as silent
)

// resting says whether the client rests. Only beatLoop changes that.
type resting struct {
	beating wait.Kick
	used    atomic.Bool  // a program has needed a lease or the leader since the last heartbeat
	busy    atomic.Int32 // requests and recalls under way
	asleep  atomic.Bool  // requests wait until the client has attached again
	usedAt  int64        // by Config.Clock; only beatLoop uses it

	mu      sync.Mutex
	woken   wait.News
	streams context.Context // ends when the client begins to rest
	hangUp  context.CancelFunc
}

// touch notes a use, and wakes the client.
func (r *resting) touch() {
	if !r.used.Load() {
		if r.used.Store(true); r.asleep.Load() {
			r.beating.Wake()
		}
	}
}

// enter waits until the client is awake, and keeps it so until leave. Else the reply would come without leases.
func (r *resting) enter(ctx context.Context) error {
	r.busy.Add(1)
	if r.touch(); !r.asleep.Load() {
		return nil
	}
	if _, err := r.awake(ctx); err != nil {
		r.leave()
		return fmt.Errorf("no master has answered in time: %w", err)
	}
	return nil
}

func (r *resting) leave() { r.busy.Add(-1) }

// awake waits until the client is awake, without waking it. The result ends with the next rest.
func (r *resting) awake(ctx context.Context) (context.Context, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.asleep.Load() {
		if err := r.woken.Wait(ctx, &r.mu); err != nil {
			return ctx, err
		}
	}
	return r.streams, nil
}

// unused reports whether nothing has needed the client since the last heartbeat.
func (r *resting) unused() bool { return !r.used.Load() && r.busy.Load() == 0 }

// due reports whether the client has been unused for long enough.
func (r *resting) due(now int64, after time.Duration) bool {
	if r.used.Swap(false) || r.busy.Load() > 0 {
		r.usedAt = now
	}
	return after > 0 && now-r.usedAt >= int64(after)
}

// begin makes requests wait, and ends the streams. It fails if the client is in use. A use either sees asleep, or is seen here.
func (r *resting) begin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.asleep.Store(true); !r.unused() {
		r.asleep.Store(false)
		return false
	}
	r.hangUp()
	return true
}

// end lets requests and streams go on. ctx is that of the client.
func (r *resting) end(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streams == nil || r.asleep.Load() {
		r.streams, r.hangUp = context.WithCancel(ctx)
		r.used.Store(true)
		r.asleep.Store(false)
		r.woken.Wake()
	}
}

// needsLeases reports whether something would be lost or wrong without leases. A program reads a mapped file without
// a request. So only a lease lets the kernel keep the pages of an open file.
func needsLeases(fs *FS) bool {
	l := fs.leases
	if folders, all := fs.kernel.namedFolders(); fs.Unwritten() || !fs.app.Empty() || !all || len(folders) > 0 {
		return true
	}
	for _, in := range fs.snapshot() {
		l.mu.Lock()
		covered := l.entry(in.ino) != nil || fs.kernel.keptPages.guarded(in.ino)
		l.mu.Unlock()
		if covered && fs.kernel.present() && in.mapped(false) {
			return true
		}
	}
	written, _ := fs.leasesToKeep()
	return len(written) > 0
}

// restIfDue lets an unused client rest, until a program needs it or its session ends. It reports whether the client has
// to attach again. last is the reply to the last heartbeat.
func restIfDue(fs *FS, s *session, last *metapb.HeartbeatReply) bool {
	r := &fs.link.rest
	if !r.due(fs.cfg.Clock(), fs.cfg.RestAfter) || !last.MayRest {
		return false
	}
	if needsLeases(fs) {
		r.touch()
		return false
	}
	if !fs.leaveLeader(last.KeepsNamed) || needsLeases(fs) || !r.begin() {
		r.touch()
		return true
	}
	// A recall that has begun just now may not have invalidated the kernel's cache yet.
	if fs.forgetAll(fs.leases.dropAll()); !r.unused() {
		return true
	}
	fs.leases.giveUp()
	fs.cfg.Logger.Debug("resting")
	s.phase.Add(1)
	beatAtRest(fs, s, last.LeaderTerm)
	s.phase.Add(1)
	fs.link.masters.Wake()
	fs.trashes.forgetRules() // no recall has told the client of new ones
	return true
}

// beatAtRest keeps a resting session alive. It returns when the client has to wake.
func beatAtRest(fs *FS, s *session, term uint64) {
	b := beat{term: term, complete: true}
	for next := time.Duration(0); fs.link.beating.Wait(fs.ctx, next) && !fs.link.rest.used.Load(); {
		reply, err := fs.beat(fs.ctx, s, b)
		switch next = beatPause; {
		case IsRevoked(err) || fs.link.isOfOtherHistory() || fs.ctx.Err() != nil:
			return
		case err != nil:
			fs.cfg.Logger.Warn("heartbeat failed", "err", err)
		case reply.Expired || reply.Security != fs.link.cluster.Load().Security().String(): // it may need another certificate
			return
		default:
			if fs.app.HasOpenChunk() { // if it has lost a server, its repair waits for the seal
				fs.link.mapLate(reply.MapEpoch)
			}
			if b = (beat{term: reply.LeaderTerm, complete: reply.WantOpen}); !b.complete {
				next = min(s.ttl/3, restBeat)
				fs.link.masters.Rest()
			}
		}
	}
}
