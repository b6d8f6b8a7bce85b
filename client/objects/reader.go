package objects

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"dfs"
	"dfs/client/fetch"
	"dfs/proto/metapb"
	"dfs/rpc"
)

const readAhead = 4 // blocks

// Reader reads one version of an object. Committed bytes never change, so its extents stay right while a mount writes. It fails
// with ESTALE if it needs more extents then. It is for one goroutine.
type Reader struct {
	store    *Store
	ctx      context.Context
	cancel   context.CancelFunc
	object   Object
	off, end uint64 // of the bytes that no block has yet
	blocks   []*block
	taken    int64
	release  func() // nil: the file is not held
}

// block is bytes on their way from the chunk servers.
type block struct {
	off          uint64
	large        bool
	done         chan struct{} // nil: it was read at once
	data, buffer []byte
	err          error
}

// Open begins to read n bytes, and waits for the first ones. It fails with ESTALE if the version is gone. Close must follow.
func (s *Store) Open(ctx context.Context, o *Object, off, n int64) (_ *Reader, err error) {
	r := &Reader{store: s, object: *o, off: uint64(off), end: uint64(off + n)}
	r.ctx, r.cancel = context.WithCancel(ctx)
	if n > smallBlock { // the file may be replaced before the client has taken all bytes
		err = r.hold()
	}
	if err == nil && n > 0 {
		_, err = r.next()
	}
	if err != nil {
		return nil, cmp.Or(err, r.Close())
	}
	return r, nil
}

// hold has the leader keep the file, and gets the next extents.
func (r *Reader) hold() (err error) {
	link, attr := r.store.link, &r.object.Attr
	if r.release == nil {
		if r.release, err = link.Hold(r.ctx, attr.Ino); err != nil {
			return err
		}
	}
	var reply *metapb.ExtentsReply
	err = link.Call(r.ctx, func(ctx context.Context, c metapb.ObjectsClient, session uint64) (err error) {
		reply, err = c.HoldObject(ctx, &metapb.HoldObjectRequest{Session: session, Ino: uint64(attr.Ino), Written: attr.Written, Off: r.off, Len: r.end - r.off})
		return err
	})
	if err = cmp.Or(err, rpc.Errno(reply.GetErrno())); err != nil {
		return err
	}
	now := rpc.AttrFromProto(reply.Attr)
	if now.Size < r.end || now.Nlink == 0 && (now.Alloc != attr.Alloc || attr.Mode == 0) { // an earlier leader may have freed a part
		return dfs.ESTALE
	}
	*attr = now
	r.object.setExtents(reply.Extents, reply.More)
	return nil
}

// next returns the first block that has bytes left.
func (r *Reader) next() (b *block, err error) {
	err = fetch.Follow(r.ctx, func(doubts bool) error {
		for ; ; r.drop(1) {
			if err := r.request(doubts); err != nil || len(r.blocks) == 0 {
				return cmp.Or(err, io.EOF)
			}
			b = r.blocks[0]
			if b.wait(); b.err != nil {
				return fmt.Errorf("inode %d at %d: %w", r.object.Attr.Ino, b.off, b.err)
			}
			if len(b.data) > 0 {
				return nil
			}
		}
	}, func() {
		r.drop(len(r.blocks))
		r.off, r.object.known = b.off, 0
	})
	return b, err
}

// request begins to fetch further blocks. doubts is that of fetch.Part.
func (r *Reader) request(doubts bool) error {
	for r.off < r.end && len(r.blocks) < readAhead {
		if r.off >= r.object.known {
			if err := r.hold(); err != nil {
				return err
			}
		}
		b, size := &block{off: r.off, large: r.release != nil && r.store.takeLarge(r.ctx)}, uint64(smallBlock)
		if b.large {
			size = largeBlock
		} else if len(r.blocks) > 0 {
			return nil
		}
		parts := r.cut(size, doubts)
		n := int(r.off - b.off)
		if r.blocks = append(r.blocks, b); !b.large {
			b.fill(r.ctx, r.store.link.Fetcher(), parts, n)
			return nil
		}
		b.done = make(chan struct{})
		go func() {
			defer close(b.done)
			b.fill(r.ctx, r.store.link.Fetcher(), parts, n)
		}()
	}
	return nil
}

// cut takes the extents of the next bytes. It ends with a large extent, which then needs no copy.
func (r *Reader) cut(size uint64, doubts bool) (parts []fetch.Part) {
	o := &r.object
	for len(o.extents) > 0 && o.extents[0].End() <= r.off {
		o.extents = o.extents[1:]
	}
	end := min(r.off+size, r.end, o.known)
	for _, e := range o.extents {
		if e.Off >= end {
			break
		}
		if e.Len >= smallBlock && r.release != nil {
			end = min(end, e.End())
		}
		from := max(e.Off, r.off)
		e.Off, e.Start, e.Len = from, e.Start+uint32(from-e.Off), uint32(min(e.End(), end)-from)
		parts = append(parts, fetch.Part{Extent: dfs.FileExtent{Ino: o.Attr.Ino, Extent: e}, Doubts: doubts})
	}
	r.off = end
	return parts
}

func (b *block) fill(ctx context.Context, from *fetch.Fetcher, parts []fetch.Part, n int) {
	if len(parts) == 1 && n >= smallBlock && int(parts[0].Extent.Len) == n {
		b.data, b.buffer, b.err = from.Once(ctx, parts[0])
		return
	}
	b.buffer = rpc.Alloc(n)
	b.data = b.buffer
	clear(b.data) // holes
	for i := range parts {
		e := &parts[i].Extent
		parts[i].Dst = b.data[e.Off-b.off:][:e.Len]
	}
	b.err = from.Fill(ctx, parts)
}

func (b *block) wait() {
	if b.done != nil {
		<-b.done
	}
}

// drop frees the first blocks.
func (r *Reader) drop(n int) {
	for _, b := range r.blocks[:n] {
		b.wait()
		if rpc.Free(b.buffer); b.large {
			<-r.store.stock
		}
	}
	r.blocks = slices.Delete(r.blocks, 0, n)
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	b, err := r.next()
	if err != nil {
		return 0, err
	}
	n := copy(p, b.data)
	b.data, r.taken = b.data[n:], r.taken+int64(n)
	return n, nil
}

// WriteTo implements io.WriterTo.
func (r *Reader) WriteTo(w io.Writer) (sum int64, err error) {
	for {
		b, err := r.next()
		if err == io.EOF {
			return sum, nil
		} else if err != nil {
			return sum, err
		}
		n, err := w.Write(b.data)
		r.taken += int64(n)
		if sum, b.data = sum+int64(n), b.data[n:]; err != nil {
			return sum, err
		}
	}
}

// Taken returns how many bytes the caller has got.
func (r *Reader) Taken() int64 { return r.taken }

// Close ends the fetches, and lets the leader free the file if it has no name.
func (r *Reader) Close() error {
	r.cancel()
	r.drop(len(r.blocks))
	if r.release != nil {
		r.release()
		r.release = nil
	}
	return nil
}
