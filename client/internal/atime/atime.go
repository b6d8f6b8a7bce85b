package atime

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lifecycle"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of the times of reads.
const (
	atimeEvery = time.Second // between two requests
	atimesMax  = 64 << 10    // inodes that the client remembers until then
	atimeBatch = 2048        // in one request
)

// Times is the times of reads that the leader does not have yet. No call waits for them, and the
// leader recalls no lease for them: other mounts see them with their next request.
//
// mu is the last of all locks.
type Times struct {
	life    *lifecycle.Life
	link    *session.Link
	changes *queue.Queue
	sent    func(dfs.Ino, dfs.Time)

	some atomic.Bool // there are any
	wake wait.Kick

	mu    sync.Mutex
	times map[dfs.Ino]dfs.Time
}

// New returns an empty set. sent caches a time that the leader has got.
func New(lf *lifecycle.Life, link *session.Link, changes *queue.Queue, sent func(dfs.Ino, dfs.Time)) *Times {
	return &Times{life: lf, link: link, changes: changes, sent: sent, wake: wait.NewKick(), times: map[dfs.Ino]dfs.Time{}}
}

// Note notes a read, and reports whether there was room.
func (a *Times) Note(ino dfs.Ino, at dfs.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, there := a.times[ino]; !there && len(a.times) >= atimesMax {
		return false
	}
	a.times[ino] = at
	a.some.Store(true)
	a.wake.Wake()
	return true
}

// With adds the time of the last read to attributes.
func (a *Times) With(attr dfs.Attr) dfs.Attr {
	if !a.some.Load() {
		return attr
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, ok := a.times[attr.Ino]; ok {
		attr.Accessed(at, at)
	}
	return attr
}

// Run sends the leader the times of reads.
func (a *Times) Run() {
	for {
		select {
		case <-a.wake:
		case <-a.life.Ctx.Done():
			return
		}
		a.life.Sleep(atimeEvery)
		if err := a.Send(a.life.Ctx); err != nil && a.life.Ctx.Err() == nil {
			a.life.Logger.Debug("cannot send access times", "err", err)
			a.wake.Wake()
		}
	}
}

// Send sends the leader the times of all reads so far. Later ones wait for the next call: else a program that keeps reading would
// cause one request after the other, each with a few times.
func (a *Times) Send(ctx context.Context) error {
	a.mu.Lock()
	times := maps.Clone(a.times)
	a.mu.Unlock()
	if len(times) == 0 {
		return nil
	}
	if err := a.changes.FlushInTime(ctx); err != nil { // the leader may not have the inodes yet
		return err
	}
	for inos := range slices.Chunk(slices.Sorted(maps.Keys(times)), atimeBatch) { // the masters read neighbouring rows faster
		m := &metapb.Access{}
		for _, ino := range inos {
			m.Inos, m.Times = append(m.Inos, uint64(ino)), append(m.Times, rpc.TimeToProto(times[ino]))
		}
		// It is not sent again under another session: only the time of a read would be lost.
		reply, err := a.link.Mutate(ctx, a.link.Current.Load(), &metapb.Mutation{Op: &metapb.Mutation_Access{Access: m}})
		if err == nil {
			err = rpc.Errno(reply.Replies[0].Errno)
		}
		if err != nil {
			return err
		}
		for _, ino := range inos {
			a.forget(ino, times[ino])
		}
	}
	return nil
}

// forget ends a time that the leader has now.
func (a *Times) forget(ino dfs.Ino, at dfs.Time) {
	a.sent(ino, at)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.times[ino] == at {
		delete(a.times, ino)
	}
	if len(a.times) == 0 {
		a.times = map[dfs.Ino]dfs.Time{} // a map never shrinks, and Send copies it
	}
	a.some.Store(len(a.times) > 0)
}
