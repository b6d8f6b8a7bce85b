package server

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/internal/turn"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// This file has what writers, admins and the other duties know of a shortage of space. relief.go ends one.

// Times and bounds of that.
const (
	yieldEvery = time.Second      // between looks at the free space
	yieldShown = time.Hour        // for so long the status says that history was shortened
	roomTime   = 45 * time.Second // freed bytes are gone from the chunk servers within this time
	roomAsked  = 2 * time.Second  // a mount's report of full servers counts for so long
)

// yielding is what the leader knows of a shortage.
type yielding struct {
	kick                    wait.Kick
	asked, yielded, hurried atomic.Int64 // the last such events, in nanoseconds since 1970
	useless                 atomic.Bool  // no history above the floor would help refused writers
	trash                   trashCount

	atFloor, overLimit atomic.Pointer[adminpb.HealthReason] // nil: no such reason

	holding turn.Mutex // held while a hold changes, or a snapshot goes early, over a proposal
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
	l.keeper.WakeReclaim()
	return err
}

// spaceIsShort reports whether the masters or too many chunk servers have little free space, or writers are refused.
func (l *leadership) spaceIsShort() bool {
	return l.s.space.full.Load() || within(&l.room.asked, roomAsked) || freeSpaceOf(l.s.gossipNode(), l.s.mapNow()).short()
}

// MakeRoom has the leader free history for a mount that has found the chunk servers full. A mount cannot end history by
// saying so: the leader must see little free space itself.
func (s *Server) MakeRoom(context.Context, *metapb.MakeRoomRequest) (*metapb.MakeRoomReply, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	left := false
	err := s.node.LocalRead(func(v meta.View) (err error) {
		left, err = v.HasHistory()
		return err
	})
	if left && l.keeper.ShortOfSpace() {
		l.room.asked.Store(time.Now().UnixNano())
		l.room.kick.Wake()
	}
	return &metapb.MakeRoomReply{Coming: left && !l.room.useless.Load() || l.room.hurries()}, s.failure(err)
}

// FreeSpace removes scheduled snapshots and empties the trash. It returns when their rows are free.
func (s *Server) FreeSpace(ctx context.Context, req *adminpb.FreeSpaceRequest) (*adminpb.FreeSpaceReply, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	return freeHistory(ctx, l, 0, time.Duration(req.KeepNanos), req.DryRun)
}
