package snapshot

import (
	"context"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"dfs"
	"dfs/client"
	"dfs/client/fetch"
	"dfs/mirror/tree"
	"dfs/proto/mirrorpb"
)

// Bounds of the small files that are read ahead. Many at once hide the round trips to another site.
const (
	bytesAhead   = 32 << 20
	fetchesAhead = 256
	smallMax     = 1 << 20
	changedMax   = 64 << 10 // of a file that the sink has: it may want only a part
)

var root = dfs.Cred{Checked: true}

// reader reads the files of one snapshot.
type reader struct {
	Options
	fs   *client.FS
	slot dfs.Slot

	group         *errgroup.Group
	room, fetches *semaphore.Weighted
}

func newReader(fs *client.FS, slot dfs.Slot, o Options, g *errgroup.Group) *reader {
	return &reader{Options: o, fs: fs, slot: slot, group: g, room: semaphore.NewWeighted(bytesAhead), fetches: semaphore.NewWeighted(fetchesAhead)}
}

// content is the bytes of one file.
type content struct {
	*reader
	ino       dfs.Ino
	uncounted atomic.Int64 // of its data, for Advance

	booked  int64
	fetched chan struct{} // nil: it is not read ahead
	bytes   []byte        // nil if that has failed

	mu    sync.Mutex
	file  *client.File
	users int // reads, and the sink until it has returned
}

func (rd *reader) content(r *tree.Record) *content {
	c := &content{reader: rd, ino: dfs.Ino(r.ID).In(rd.slot), users: 1}
	for _, d := range r.Data {
		c.uncounted.Add(d.End - d.Off)
	}
	return c
}

// prefetch begins to read a small file by the extents that came with it, which needs no request to the leader.
func (c *content) prefetch(ctx context.Context, r *tree.Record, extents []*mirrorpb.Extent) error {
	if len(extents) == 0 || r.Size > smallMax || r.InBase && r.Size > changedMax {
		return nil
	}
	bytes := make([]byte, r.Size)
	var parts []fetch.Part
	for _, x := range extents {
		e := dfs.Extent{Off: x.Off, Len: x.Len, Chunk: dfs.ChunkID(x.Chunk), Record: x.Record, RecordLen: x.RecordLen, Start: x.Start}
		if max(e.Off, e.End()) > uint64(r.Size) || uint64(e.Start)+uint64(e.Len) > uint64(e.RecordLen) {
			return nil
		}
		if c.OnlyData && !slices.ContainsFunc(r.Data, func(d tree.Range) bool { return d.Off < int64(e.End()) && int64(e.Off) < d.End }) {
			continue
		}
		parts = append(parts, fetch.Part{Extent: dfs.FileExtent{Ino: c.ino, Extent: e}, Dst: bytes[e.Off:e.End()], Doubts: true, Packed: !r.InBase})
	}
	if c.Pace(ctx, len(bytes)) != nil || c.room.Acquire(ctx, r.Size) != nil || c.fetches.Acquire(ctx, 1) != nil {
		return ctx.Err()
	}
	c.booked, c.fetched = r.Size, make(chan struct{})
	c.group.Go(func() error {
		defer close(c.fetched)
		defer c.fetches.Release(1)
		account := c.fs.Rates().Own()
		if account.BeginRead(ctx, len(bytes)) != nil {
			return nil
		}
		defer account.EndRead(len(bytes))
		ctx, cancel := c.fs.Gateway().Bound(ctx)
		defer cancel()
		if c.fs.Gateway().Fetcher().Fill(ctx, parts) == nil { // else the bytes may have moved, and ReadAt asks where to
			c.bytes = bytes
		}
		return nil
	})
	return nil
}

// ReadAt implements tree.Content.
func (c *content) ReadAt(ctx context.Context, p []byte, off int64) error {
	defer c.count(int64(len(p)))
	if c.fetched != nil {
		if <-c.fetched; c.bytes != nil {
			copy(p, c.bytes[off:])
			return nil
		}
	}
	if err := c.Pace(ctx, len(p)); err != nil {
		return err
	}
	f, err := c.open(ctx)
	defer c.leave()
	if err != nil {
		return err
	}
	n, err := f.Read(ctx, p, off)
	if err == nil && n < len(p) {
		err = io.ErrUnexpectedEOF
	}
	return err
}

func (c *content) count(n int64) {
	left := c.uncounted.Add(-n)
	c.Advance(0, uint64(max(min(n, left+n), 0)))
}

func (c *content) open(ctx context.Context) (_ *client.File, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.users++; c.file == nil {
		c.file, err = c.fs.Open(ctx, root, c.ino, uint32(os.O_RDONLY))
	}
	return c.file, err
}

func (c *content) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.users--; c.users == 0 && c.file != nil {
		c.file.Release()
		c.file = nil
	}
}

// release follows the sink's return. Reads still work afterwards.
func (c *content) release() {
	c.count(max(c.uncounted.Load(), 0))
	c.room.Release(c.booked)
	c.leave()
}
