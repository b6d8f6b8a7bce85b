package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/life"
	"dfs/client/internal/queue"
	"dfs/client/internal/session"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// AtimePolicy says which reads set the access time of an inode.
type AtimePolicy int

// The policies, those of mount(8).
const (
	Relatime    AtimePolicy = iota // the first after a change, and one a day
	NoAtime                        // none
	StrictAtime                    // the first after each open, and those that the kernel cannot answer from its pages
)

// Bounds of the times of reads.
const (
	atimeEvery = time.Second // between two requests
	atimesMax  = 64 << 10    // inodes that the client remembers until then
	atimeBatch = 2048        // in one request
)

// atimes is the times of reads that the leader does not have yet. No call waits for them, and the
// leader recalls no lease for them: other mounts see them with their next request.
//
// mu is the last of all locks.
type atimes struct {
	life    *life.Life
	link    *session.Link
	changes *queue.Queue
	sent    func(dfs.Ino, dfs.Time)

	some atomic.Bool // there are any
	wake wait.Kick

	mu    sync.Mutex
	times map[dfs.Ino]dfs.Time
}

// newAtimes returns an empty set. sent caches a time that the leader has got.
func newAtimes(lf *life.Life, link *session.Link, changes *queue.Queue, sent func(dfs.Ino, dfs.Time)) *atimes {
	return &atimes{life: lf, link: link, changes: changes, sent: sent, wake: wait.NewKick(), times: map[dfs.Ino]dfs.Time{}}
}

// note notes a read, and reports whether there was room.
func (a *atimes) note(ino dfs.Ino, at dfs.Time) bool {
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

// Accessed notes that a program reads an inode with these attributes. It reports whether that
// changes the access time.
func (fs *FS) Accessed(attr *dfs.Attr) bool {
	if fs.cfg.Atime == NoAtime || fs.cfg.Restrict&dfs.ReadOnly != 0 || attr.Ino.IsHidden() {
		return false
	}
	if fs.cfg.Atime == Relatime && attr.Atime.Compare(attr.Mtime) > 0 && attr.Atime.Compare(attr.Ctime) > 0 && time.Now().Unix()-attr.Atime.Sec < atimeFresh {
		return false // as in AtimeDue, without the leader's clock
	}
	at := fs.time()
	if fs.cfg.Atime == Relatime && !attr.AtimeDue(at) {
		return false
	}
	return fs.atimes.note(attr.Ino, at)
}

const atimeFresh = 12 * 60 * 60 // seconds; an access time within them is recent by any clock

// SetNoAtime changes O_NOATIME of the open, as fcntl(2) does.
func (f *File) SetNoAtime(on bool) {
	if f.noAtime.Load() != on { // readers on many processors share the value
		f.noAtime.Store(on)
	}
}

// accessed is Accessed for a read of an open file.
func (f *File) accessed(attr *dfs.Attr) {
	if !f.noAtime.Load() {
		f.in.fs.Accessed(attr)
	}
}

// ReadUnseen is called when a program opens a file for reading, and the kernel has its pages: the
// kernel does not report reads from those. It reports whether the access time changes.
func (f *File) ReadUnseen() bool {
	if f.flags&(flagNoAtime|flagAccess) != flagRead {
		return false
	}
	return f.in.fs.accessedIno(f.in.ino)
}

// accessedIno is Accessed for an inode whose attributes may be cached.
func (fs *FS) accessedIno(ino dfs.Ino) bool {
	attr, ok := fs.cachedAttr(ino)
	if !ok {
		return fs.Accessed(&dfs.Attr{Ino: ino})
	}
	attr, _ = fs.withUncommitted(fs.leases.Now(), attr, (*inode).cacheLeased)
	return fs.Accessed(&attr)
}

// withAtime adds the time of the last read to attributes.
func (a *atimes) withAtime(attr dfs.Attr) dfs.Attr {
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

// atimeLoop sends the leader the times of reads.
func (a *atimes) atimeLoop() {
	for {
		select {
		case <-a.wake:
		case <-a.life.Ctx.Done():
			return
		}
		a.life.Sleep(atimeEvery)
		if err := a.sendAtimes(a.life.Ctx); err != nil && a.life.Ctx.Err() == nil {
			a.life.Logger.Debug("cannot send access times", "err", err)
			a.wake.Wake()
		}
	}
}

// sendAtimes sends the leader the times of all reads so far.
func (a *atimes) sendAtimes(ctx context.Context) error {
	for {
		m := &metapb.Access{}
		a.mu.Lock()
		for ino, at := range a.times {
			if len(m.Inos) == atimeBatch {
				break
			}
			m.Inos, m.Times = append(m.Inos, uint64(ino)), append(m.Times, rpc.TimeToProto(at))
		}
		a.mu.Unlock()
		if len(m.Inos) == 0 {
			return nil
		}
		if err := a.changes.FlushInTime(ctx); err != nil { // the leader may not have the inodes yet
			return err
		}
		// It is not sent again under another session: only the time of a read would be lost.
		reply, err := a.link.Mutate(ctx, a.link.Current.Load(), &metapb.Mutation{Op: &metapb.Mutation_Access{Access: m}})
		if err == nil {
			err = rpc.Errno(reply.Replies[0].Errno)
		}
		if err != nil {
			return err
		}
		for i, ino := range m.Inos {
			a.forget(dfs.Ino(ino), rpc.TimeFromProto(m.Times[i]))
		}
	}
}

// sentAtime caches a time that the leader has now.
func (fs *FS) sentAtime(ino dfs.Ino, at dfs.Time) {
	l := fs.leases
	l.Mu.Lock()
	if n := l.Entry(ino); n != nil && n.Cached {
		n.Attr.Accessed(at, at)
	}
	l.Mu.Unlock()
	if in := fs.find(ino); in != nil {
		in.mu.Lock()
		in.attr.Accessed(at, at)
		in.mu.Unlock()
		in.release()
	}
}

// forget ends a time that the leader has now.
func (a *atimes) forget(ino dfs.Ino, at dfs.Time) {
	a.sent(ino, at)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.times[ino] == at {
		delete(a.times, ino)
	}
	a.some.Store(len(a.times) > 0)
}
