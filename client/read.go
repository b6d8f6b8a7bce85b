package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/activity"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of reading.
const (
	extentsOpen  = 64   // extents asked for by Open
	extentsPage  = 1024 // by one later request
	extentsTries = 64   // requests for extents in one read
	staleTries   = 3    // reads that request extents again, because their chunks are gone
	fetchMax     = 8    // fetches of one read at once
	serverPause  = 100 * time.Millisecond
)

// errGone says that no server has the bytes: each has answered that they are missing or damaged.
var errGone = errors.New("no server has the bytes")

// Read reads up to len(p) bytes at off. A shorter result means the end of the file: there is no
// io.EOF.
func (f *File) Read(ctx context.Context, p []byte, off int64) (int, error) {
	switch {
	case f.flags&flagAccess == flagWrite:
		return 0, dfs.EBADF
	case off < 0:
		return 0, dfs.EINVAL
	case off > dfs.FileMax-int64(len(p)):
		return 0, nil
	}
	in := f.in
	for {
		attr, err := in.fs.GetAttr(ctx, in.ino)
		if err != nil {
			return 0, err // the extents must be current
		}
		if in.ino.InSnapshot() && f.version != 0 && attr.Change != f.version {
			return 0, dfs.ESTALE // another snapshot has the slot of the removed one
		}
		n, err := in.read(ctx, p, off, viewNow)
		if errors.Is(err, errUncertain) {
			continue
		}
		if err == nil {
			err = f.checkLocks()
		}
		if err != nil {
			return 0, err
		}
		f.readAhead(off, n)
		f.accessed(&attr)
		return n, nil
	}
}

// view is which bytes of a file are read.
type view int

const (
	viewNow     view = iota // what programs should see: errUncertain if another client may have changed the file
	viewShown               // what programs of this client have seen: another client may have changed it since
	viewWritten             // viewNow without stores in mappings
)

// read reads by the cached extents, and requests them again if their chunks are gone.
func (in *inode) read(ctx context.Context, p []byte, off int64, v view) (int, error) {
	for try := 0; ; try++ {
		n, err := in.readOnce(ctx, p, off, v)
		if err == nil || !errors.Is(err, errGone) {
			return n, err
		}
		// The extents may be old: the file has other ones, and the servers have freed these chunks.
		if try >= staleTries {
			return 0, fmt.Errorf("inode %d at %d: %w: %w", in.ino, off, err, dfs.EIO)
		}
		in.fs.leases.dropExtents(in.ino)
		in.mu.Lock()
		in.extents.reset()
		in.mu.Unlock()
		if try > 0 {
			in.fs.sleep(serverPause)
		}
	}
}

// errUncertain says that uncommitted bytes may come too late: another client may have changed the
// file since. GetAttr waits until that is decided.
var errUncertain = errors.New("another client may have changed the file since")

// part is a piece of a read that the client has to fetch.
type part struct {
	extent dfs.FileExtent
	dst    []byte
	packed bool // of a small file
	upTo   int  // the end of later parts in the same record, which are worth fetching with this one; 0: none
}

// readOnce fills p: stores in mappings over dirty bytes, over submitted ones, over extents, over
// zeros.
func (in *inode) readOnce(ctx context.Context, p []byte, off int64, v view) (int, error) {
	for try := 0; try < extentsTries; try++ {
		in.mu.Lock()
		n, parts, missing := in.planLocked(p, off)
		certain, losses := in.certain() || v == viewShown, in.data.discards
		var over []stored
		if v != viewWritten {
			over = in.data.stores
		}
		in.mu.Unlock()
		if !certain {
			return 0, errUncertain
		}
		if missing.from < missing.to {
			if err := in.load(ctx, missing.from); err != nil {
				return 0, err
			}
			continue
		}
		done := func() {}
		if len(parts) > 0 && parts[0].packed {
			done = in.fs.leases.holdTurn(in.ino)
		}
		err := in.fs.fetch(ctx, parts)
		if done(); err != nil {
			return 0, err
		}
		// The fetch may have taken long. Writes that were lost since are not shown.
		in.mu.Lock()
		lost := in.data.discards != losses && v != viewShown
		in.mu.Unlock()
		if lost {
			return 0, errUncertain
		}
		for i := range over {
			over[i].lay(p[:n], off)
		}
		return n, nil
	}
	return 0, fmt.Errorf("inode %d: the file changes too fast to be read: %w", in.ino, dfs.EIO)
}

// planLocked copies the uncommitted bytes. It returns the parts of p to fetch, or the span whose
// extents are missing.
//
// +checklocks:in.mu
func (in *inode) planLocked(p []byte, off int64) (n int, parts []part, missing span) {
	if size := in.size(); off >= size {
		return 0, nil, span{}
	} else if int64(len(p)) > size-off {
		p = p[:size-off]
	}
	var first [1]gap
	first[0] = gap{0, len(p)}
	gaps := first[:]
	gaps = in.data.lay(gaps, p, off)
	for _, g := range gaps {
		from, to := off+int64(g.from), off+int64(g.to)
		// Behind the committed size there are only holes.
		if to = min(to, int64(in.attr.Size)); from < to {
			if ok, at := in.extents.known(from, to); !ok {
				return 0, nil, span{at, to}
			}
		}
		at := g.from
		if from < to {
			for _, e := range in.extents.in(from, to) {
				lo := int(int64(e.Off) - off)
				clear(p[at:lo])
				at = lo + int(e.Len)
				parts = append(parts, part{extent: dfs.FileExtent{Ino: in.ino, Extent: e}, dst: p[lo:at], packed: in.attr.Size <= packedBytes})
			}
		}
		clear(p[at:g.to])
	}
	return len(p), parts, span{}
}

// load requests extents from off on.
func (in *inode) load(ctx context.Context, off int64) error {
	if in.useCachedExtents() || in.small() && !in.ino.IsHidden() && in.fs.prefetchNear(ctx, in.ino) && in.useCachedExtents() {
		return nil
	}
	at, reply, err := query(ctx, in.fs, subject{ino: in.ino}, metapb.MetaClient.Extents, func(session uint64) *metapb.ExtentsRequest {
		return &metapb.ExtentsRequest{
			Ino: uint64(in.ino), Off: uint64(off), Limit: extentsPage, Session: session,
		}
	})
	if err != nil {
		return err
	}
	attr := rpc.AttrFromProto(reply.Attr)
	if off == 0 && !reply.More {
		in.fs.leases.cacheExtents(at, &attr, reply.Extents)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fs.leases.stale(in.ino, at) {
		in.cacheAttr(&attr) // a caller that still needs the extents requests them again
		return nil
	}
	in.loadLocked(at, attr, off, reply.Extents, reply.More)
	return nil
}

// loadLocked caches extents that the leader has listed from off on, as of attr. at is the request
// time.
//
// +checklocks:in.mu
func (in *inode) loadLocked(at requestTime, attr dfs.Attr, off int64, list []*metapb.Extent, more bool) {
	in.cacheAttr(&attr)
	if in.attr.Change != attr.Change {
		return // the extents are of an older version
	}
	extents := rpc.ExtentsFromProto(list)
	end := int64(forever)
	if more && len(extents) > 0 {
		end = int64(extents[len(extents)-1].End())
	}
	in.extents.load(off, end, extents)
	in.extentsTime = at
}

// fetch fills the parts, several at once.
func (fs *FS) fetch(ctx context.Context, parts []part) error {
	defer fs.activity.Wait(ctx, activity.Chunks).End()
	switch len(parts) {
	case 0:
		return nil
	case 1:
		return fs.fetchPart(ctx, parts[0])
	}
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		first error
	)
	slots := make(chan struct{}, fetchMax)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Most small ones are cached, or in the same page as the one before.
	for i := range parts {
		parts[i] = fs.fromCache(parts[i])
	}
	parts = slices.DeleteFunc(parts, func(pt part) bool { return len(pt.dst) == 0 })
	for run := range runs(parts, func(pt part) dfs.Extent { return pt.extent.Extent }) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := fs.fetchRun(ctx, run); err != nil {
				mu.Lock()
				if first == nil {
					first = err
				}
				mu.Unlock()
				cancel()
			}
		})
	}
	wg.Wait()
	return first
}
