package server

import (
	"context"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// This file frees scheduled snapshots and trash early, when space is short or an admin asks for that.

// Times and bounds of that.
const (
	yieldEvery  = time.Second      // between looks at the free space
	yieldShown  = time.Hour        // for so long the status says that history was shortened
	yieldEnough = 32               // when this part of all space is about to be free, nothing more goes
	roomTime    = 45 * time.Second // freed bytes are gone from the chunk servers within this time
	roomAsked   = 2 * time.Second  // a mount's report of full servers counts for so long
)

// yielding has the times of the last events, in nanoseconds since 1970.
type yielding struct {
	kick                    wait.Kick
	asked, yielded, hurried atomic.Int64
	relief                  relief
}

func within(at *atomic.Int64, d time.Duration) bool {
	return at.Load() != 0 && time.Since(time.Unix(0, at.Load())) < d
}

func (r *yielding) noteYield()                         { r.yielded.Store(time.Now().UnixNano()) }
func (r *yielding) yieldedWithin(d time.Duration) bool { return within(&r.yielded, d) }

// hurries reports whether the leader has just freed something whose space is needed now.
func (r *yielding) hurries() bool { return within(&r.hurried, roomTime) }

// hurry frees old rows and orphans, and has the chunk servers free their bytes soon.
func (l *leadership) hurry() error {
	l.room.hurried.Store(time.Now().UnixNano())
	l.reapNow(false)
	err := l.sweepAll()
	l.room.hurried.Store(time.Now().UnixNano())
	l.reclaims.kick.Wake()
	return err
}

// spaceIsShort reports whether a master or a chunk server has little free space.
func (l *leadership) spaceIsShort() bool {
	return l.s.space.full.Load() || l.shortOfSpace() || within(&l.room.asked, roomAsked)
}

// yieldSpace frees the oldest history while space is short.
func (l *leadership) yieldSpace() {
	for l.room.kick.Wait(l.ctx, yieldEvery) {
		for more := l.rules()&(dfs.RuleSnapshots|dfs.RuleTrash) != 0; more && l.spaceIsShort(); {
			var err error
			more, err = l.yieldOnce()
			l.log("cannot free old snapshots and trash", err)
		}
		if !l.spaceIsShort() {
			l.room.relief.useless.Store(false)
		} else if l.room.hurries() {
			l.reclaims.kick.Wake() // mounts seal their chunks when the servers are full
		}
	}
}

// oldest returns the oldest scheduled snapshot, or the next entries of the trash if they are older.
func (l *leadership) oldest() (snapshot uint64, trash []dfs.Ino, err error) {
	list, err := l.scheduled()
	if err != nil {
		return 0, nil, err
	}
	trash, err = l.nextTrash(func(t meta.Trashed) bool { return len(list) == 0 || t.Time.Compare(list[0].Time) < 0 })
	if len(trash) == 0 && len(list) > 0 {
		snapshot = list[0].Number
	}
	return snapshot, trash, err
}

// yieldOnce frees the oldest history, unless that would not help, or enough space is on its way. It reports whether it has freed some.
func (l *leadership) yieldOnce() (freed bool, err error) {
	snapshot, trash, err := l.oldest()
	if err != nil || snapshot == 0 && len(trash) == 0 {
		return false, err
	}
	if err := l.chunks.update(l.ctx); err != nil {
		return false, err
	}
	st := l.chunks.repairState()
	if total, _ := l.s.capacity(); !l.s.space.full.Load() && st.deadRaw > total/yieldEnough {
		return false, l.hurry()
	}
	if !l.s.space.full.Load() {
		if err := l.room.relief.look(l.s.node.Frozen, l.s.mapNow()); err != nil || !l.room.relief.helps(shortServers(l.s.gossipNode()), within(&l.room.asked, roomAsked)) {
			return false, err
		}
	}
	if snapshot != 0 {
		err = l.removeSnapshot(l.ctx, snapshot)
	} else {
		err = l.freeTrash(l.ctx, trash)
	}
	if err != nil {
		return false, err
	}
	if !l.room.yieldedWithin(yieldShown) {
		l.s.logger.Warn("space is short: the oldest scheduled snapshots and trash go early")
	}
	l.room.noteYield()
	if err := l.hurry(); err != nil {
		return false, err
	}
	// Space shows on the chunk servers only later. Unless programs wait for it, one step a second is enough.
	return within(&l.room.asked, roomAsked), nil
}

// MakeRoom has the leader free history for a mount that has found the chunk servers full. A mount cannot end history by
// saying so: the leader must see little free space itself.
func (s *Server) MakeRoom(context.Context, *metapb.MakeRoomRequest) (*metapb.MakeRoomReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	snapshot, trash, err := l.oldest()
	left := snapshot != 0 || len(trash) > 0
	if left && l.shortOfSpace() {
		l.room.asked.Store(time.Now().UnixNano())
		l.room.kick.Wake()
	}
	return &metapb.MakeRoomReply{Coming: left && !l.room.relief.useless.Load() || l.room.hurries()}, s.failure(err)
}

// FreeSpace removes scheduled snapshots and empties the trash. It returns when their rows are free.
func (s *Server) FreeSpace(ctx context.Context, req *adminpb.FreeSpaceRequest) (*adminpb.FreeSpaceReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	brief, cancel := context.WithTimeout(ctx, rulesWait)
	defer cancel()
	l.leases.flushAll(brief) // a mount may just have removed files
	out, before := &adminpb.FreeSpaceReply{}, dfs.TimeOf(s.cfg.Now().Add(-time.Duration(req.KeepNanos)))
	old := func(t dfs.Time) bool { return req.KeepNanos <= 0 || t.Compare(before) < 0 }
	var snapshots []meta.Snapshot
	err = s.readLong(ctx, func(v meta.View) (err error) {
		if snapshots, err = v.Snapshots(); err == nil {
			out.Trashed, err = l.emptyTrash(ctx, v, old, req.DryRun)
		}
		return err
	})
	for i := 0; err == nil && i < len(snapshots); i++ {
		if x := &snapshots[i]; !x.Scheduled() {
			out.Kept++
		} else if old(x.Time) {
			if out.Snapshots++; !req.DryRun {
				err = l.removeSnapshot(ctx, x.Number)
			}
		}
	}
	if err == nil && !req.DryRun {
		l.snapshots.current.Store(false)
		err = s.failure(l.hurry())
	}
	return out, err
}
