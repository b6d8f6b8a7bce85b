package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/cache"
	"dfs/internal/daemon/probe"
	"dfs/internal/wait"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// Bounds of reading from chunk servers.
const (
	readTimeout  = 5 * time.Second // of one server
	smallestRead = 16 << 10        // a request to a server for fewer bytes costs the same
	turnBytes    = 4 << 20         // of a chunk come from one copy, which costs its disk one seek

	thriftMost   = 4 << 20 // bytes of surplus that hits can earn
	thriftProbes = 32      // without hits the surplus is this part of the bytes, which shows when programs use it again
)

// The least ranks of a source that is slow, and of one that does not work.
const (
	rankSlow   = 500
	rankFailed = 1000
)

// source is a server that should have a fragment.
type source struct {
	position int
	server   dfs.NodeID
	addr     string
	rank     int
}

// sources lists where the fragments of a chunk should be, best first: working servers, those on
// this host before the others, which take turns.
func (fr *Fetcher) sources(m *dfs.ClusterMap, chunk dfs.ChunkID, turn uint32) []source {
	var out []source
	if m.Buckets == 0 {
		return nil
	}
	home := m.Home[chunk.PG(m.Buckets)]
	now := time.Now()
	for i, id := range home {
		s := m.Server(id)
		if id == 0 || s == nil {
			continue
		}
		src := source{position: i, server: id, addr: s.Addr, rank: (i + int(turn)) % len(home)}
		if (s.Host == "" || s.Host != fr.cfg.Host) && !fr.direct.here(id) {
			src.rank += 100
		}
		if fr.healthOf(chunk).slow(id, now) {
			src.rank += rankSlow
		}
		if fr.healthOf(chunk).demoted(id, now) {
			src.rank += rankFailed
		}
		if s.State != dfs.ServerUp && s.State != dfs.ServerDrain {
			src.rank += 10000
		}
		out = append(out, src)
	}
	slices.SortFunc(out, func(a, b source) int { return cmp.Compare(a.rank, b.rank) })
	return out
}

func keyOf(e dfs.Extent) cache.Key { return cache.Key{Chunk: e.Chunk, Record: e.Record} }

// fromCache fills the head of a part from the cache, and returns the rest.
func (fr *Fetcher) fromCache(pt Part) Part {
	read := fr.cache.Copy
	if pt.Kept {
		read = fr.cache.Take
	}
	n := read(pt.Dst, keyOf(pt.Extent.Extent), int(pt.Extent.Start))
	fr.thrift.Earn(int64(n+n/2), thriftMost)
	pt.Extent.Off += uint64(n)
	pt.Extent.Start += uint32(n)
	pt.Extent.Len -= uint32(n)
	pt.Dst = pt.Dst[n:]
	return pt
}

// fetchPart fills one part, from the cache or from the servers.
func (fr *Fetcher) fetchPart(ctx context.Context, pt Part) error {
	for exact := false; ; {
		if pt = fr.fromCache(pt); len(pt.Dst) == 0 {
			return nil
		}
		e := pt.Extent
		from, to := int(e.Start), int(e.Start+e.Len)
		lo, hi := from, to
		if !exact {
			lo, hi = fr.window(pt)
		}
		pt.Packed = false // once
		flight, mine := fr.cache.BeginAround(keyOf(e.Extent), from, to, lo, hi)
		switch {
		case mine:
			lo, hi = flight.Range()
			fr.unforeseen.Add(1)
			off, data, err := fr.load(ctx, pt, lo, hi)
			if err != nil {
				fr.cache.End(flight, 0, nil)
				if errors.Is(err, ErrGone) && hi-lo > to-from && !exact { // the bad page may be that of another file
					exact = true
					continue
				}
				return err
			}
			copy(pt.Dst, data[from-off:])
			if pt.Kept && hi-lo == to-from { // the next read finds the buffer in the processor's cache
				rpc.Free(data)
				data = nil
			}
			fr.cache.End(flight, off, data)
			return nil
		case flight != nil:
			began := time.Now()
			select {
			case <-flight.Done():
				fr.flow.waited(time.Since(began), time.Now())
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
}

// window returns the bytes of a record to fetch for a part: its own, and more while programs use the surplus.
func (fr *Fetcher) window(pt Part) (lo, hi int) {
	e := pt.Extent
	from, to := int(e.Start), max(int(e.Start+e.Len), pt.upTo)
	if lo, hi = from, to; !fr.direct.some.Load() {
		hi = max(to, min(from+smallestRead, int(e.RecordLen)))
	}
	if pt.Packed {
		if lo, hi = fr.packedWindow(e.Extent, hi); !fr.cache.Wastes() {
			return lo, hi // a program may still come to all of these files, in any order
		}
	}
	if fr.thrift.Earn(int64(to-from)/thriftProbes, thriftMost); !fr.thrift.Spend(int64(hi - lo - (to - from))) {
		return from, to
	}
	return lo, hi
}

// Cached fills the parts from memory, and reports whether it had all their bytes.
func (fr *Fetcher) Cached(parts []Part) bool {
	return !slices.ContainsFunc(parts, func(pt Part) bool { return len(fr.fromCache(pt).Dst) > 0 })
}

// fetchRecord reads at least [from, to) of a record's payload from the servers. It waits for them
// if none answers. data begins at off, and is from rpc.Alloc. With doubts it returns ErrLacking instead.
func (fr *Fetcher) fetchRecord(ctx context.Context, e dfs.FileExtent, from, to int, doubts bool) (off int, data []byte, err error) {
	ctx, cancel := wait.Bound(ctx, fr.cfg.OpTimeout)
	defer cancel()
	for {
		m, err := fr.cfg.Map(ctx)
		if err != nil {
			return 0, nil, err
		}
		off, data, err = fr.fetchRange(ctx, m, e, from, to)
		if err == nil || errors.Is(err, ErrGone) {
			return off, data, err
		}
		if err := fr.cfg.Revocation(); err != nil {
			return 0, nil, err
		}
		if doubts && ctx.Err() == nil {
			return 0, nil, fmt.Errorf("%w: %w", ErrLacking, err)
		}
		if !wait.For(ctx, serverPause) {
			return 0, nil, fmt.Errorf("chunk %s: %w: %w", e.Chunk, err, context.Cause(ctx))
		}
	}
}

// fetchRange is one attempt of fetchRecord. Servers can have different pages damaged, so a range that no server has
// whole is read in halves.
func (fr *Fetcher) fetchRange(ctx context.Context, m *dfs.ClusterMap, e dfs.FileExtent, from, to int) (off int, data []byte, err error) {
	if e.Chunk.Layout().Data() == 1 {
		off, data, err = fr.fetchCopy(ctx, m, e, from, to)
	} else {
		off, data, err = fr.fetchPieces(ctx, m, e, from, to)
	}
	first, last := from/dfs.PageBytes, (to-1)/dfs.PageBytes
	if first >= last || !errors.Is(err, ErrGone) || !errors.Is(err, dfs.EIO) {
		return off, data, err
	}
	middle := (first + last + 1) / 2 * dfs.PageBytes
	data = rpc.Alloc(to - from)
	for _, half := range [][2]int{{from, middle}, {middle, to}} {
		at, got, err := fr.fetchRange(ctx, m, e, half[0], half[1])
		if err != nil {
			rpc.Free(data)
			return 0, nil, err
		}
		copy(data[half[0]-from:], got[half[0]-at:half[1]-at])
		rpc.Free(got)
	}
	return from, data, nil
}

// fetchCopy reads from one of the copies.
func (fr *Fetcher) fetchCopy(ctx context.Context, m *dfs.ClusterMap, e dfs.FileExtent, from, to int) (int, []byte, error) {
	all := fr.sources(m, e.Chunk, e.Record/turnBytes)
	if len(all) == 0 {
		return 0, nil, fmt.Errorf("the map has no servers for chunk %s", e.Chunk)
	}
	if to-from <= nowBytes && fr.direct.some.Load() {
		if off, data := fr.direct.readNow(all[0], e.Extent, from, to); data != nil {
			fr.fetched.Add(1)
			fr.count(e.Ino, data)
			return off, data, nil
		}
	}
	return fr.race(ctx, e.Chunk, all, to-from, func(ctx context.Context, src source) (int, []byte, error) {
		return fr.readFragment(ctx, src, e, from, to)
	})
}

// race reads so many bytes from the first server. If that fails or takes long, it also tries the others, one after the other,
// and returns the first answer.
func (fr *Fetcher) race(ctx context.Context, chunk dfs.ChunkID, all []source, bytes int, read readFrom) (int, []byte, error) {
	outer := ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &race{read: read, sources: all, cancel: cancel, done: make(chan struct{}, 1)}
	first := make(chan struct{}) // closed when the first runner has ended
	bound := fr.healthOf(chunk).hedge(all, 1, bytes, time.Now())
	hedge := time.AfterFunc(bound, func() {
		if r.hedged.CompareAndSwap(0, 1) { // else the first runner has ended
			if fr.healthOf(chunk).mayHedge() || elapsed(first, hedgeMax-bound) {
				r.run(ctx)
			}
			r.done <- struct{}{}
		}
	})
	r.run(ctx)
	close(first)
	hedge.Stop()
	if !r.hedged.CompareAndSwap(0, 2) {
		<-r.done // it ends soon after a result, because its context has ended
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.data != nil {
		return r.off, r.data, nil
	}
	if r.absent == len(all) {
		return 0, nil, fmt.Errorf("%w: %w", ErrGone, cmp.Or(r.damage, r.err))
	}
	if r.err == nil { // the read was cancelled before a server was asked
		r.err = cmp.Or(context.Cause(outer), errUnasked)
	}
	return 0, nil, r.err
}

// errUnasked says that no server was asked.
var errUnasked = errors.New("no server was asked")

// elapsed waits for d. It reports false if over is closed before.
func elapsed(over <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-over:
		return false
	}
}

// readFrom reads from one server. data is from rpc.Alloc, and n says which bytes it has.
type readFrom func(ctx context.Context, src source) (n int, data []byte, err error)

// race is one read tried at several servers.
type race struct {
	read    readFrom
	sources []source
	next    atomic.Int32 // index of the next one to try
	hedged  atomic.Int32 // 1: the second runner has begun, 2: it never will
	cancel  context.CancelFunc
	done    chan struct{}

	mu     sync.Mutex
	off    int
	data   []byte // of the first server that has answered
	absent int    // servers that do not have the bytes
	err    error  // the last one
	damage error  // the last one about damaged bytes
}

// run tries servers that no other runner has tried, until one answers.
func (r *race) run(ctx context.Context) {
	for ctx.Err() == nil {
		i := int(r.next.Add(1)) - 1
		if i >= len(r.sources) {
			return
		}
		off, data, err := r.read(ctx, r.sources[i])
		r.mu.Lock()
		switch {
		case err == nil && r.data == nil:
			r.off, r.data = off, data
			r.cancel()
		case err == nil:
			rpc.Free(data)
		default:
			if rpc.IsVerdict(err) {
				r.absent++
			}
			if errors.Is(err, dfs.EIO) {
				r.damage = err
			}
			if ctx.Err() == nil || r.err == nil {
				r.err = err
			}
		}
		won := r.data != nil
		r.mu.Unlock()
		if won {
			return
		}
	}
}

// readFragment reads and verifies [from, to) of the part of a record that one server has, in whole
// pages. A verdict says that the server does not have it, or has it damaged.
func (fr *Fetcher) readFragment(ctx context.Context, src source, e dfs.FileExtent, from, to int) (int, []byte, error) {
	fr.fetched.Add(1)
	req := &chunkpb.ReadRequest{
		Chunk: uint64(e.Chunk), Fragment: uint32(src.position), Record: e.Record,
		Off: uint32(from), Len: uint32(to - from), Cluster: uint64(fr.cfg.Pool.Cluster()), Unchecked: true,
	}
	if fr.cfg.Root() != dfs.RootIno { // the server reads for this client what belongs to files of its area
		req.Ino, req.At = uint64(e.Ino), e.Off
	} else if off, data, ok := fr.direct.read(ctx, src, e.Extent, from, to); ok {
		fr.count(e.Ino, data)
		return off, data, nil
	}
	return fr.request(ctx, src, e, req)
}

// request is readFragment over the network.
func (fr *Fetcher) request(ctx context.Context, src source, e dfs.FileExtent, req *chunkpb.ReadRequest) (int, []byte, error) {
	from, to := int(req.Off), int(req.Off+req.Len)
	reply, err := fr.send(ctx, src, e, req)
	if err != nil {
		return 0, nil, err
	}
	off, data := int(reply.Off), reply.Data
	if off > from || off%dfs.PageBytes != 0 || off+len(data) < to {
		rpc.Free(data)
		return 0, nil, fmt.Errorf("server %s answered bytes %d to %d, not %d to %d: %w", src.server, off, off+len(data), from, to, dfs.EIO)
	}
	if err := dfs.CheckPages(reply.Off, data, reply.Crcs); err != nil {
		if rpc.Free(data); req.Unchecked { // the server has to find the damage itself, so that it repairs it
			req.Unchecked = false
			return fr.request(ctx, src, e, req)
		}
		fr.cfg.Logger.Warn("bytes were damaged between chunk server and client, reading again", "server", src.server.String(), "chunk", e.Chunk.String(), "record", e.Record, "err", err)
		return 0, nil, fmt.Errorf("server %s: %w", src.server, err)
	}
	return off, data, nil
}

// send sends a request, and notes how the server answers.
func (fr *Fetcher) send(ctx context.Context, src source, e dfs.FileExtent, req *chunkpb.ReadRequest) (*chunkpb.ReadReply, error) {
	bytes := int(req.Len) + len(req.More)*dfs.PageBytes // that its disk reads
	conn, err := fr.cfg.Pool.ConnTo(src.addr, src.server)
	if err != nil {
		return nil, err
	}
	tryCtx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	start := time.Now()
	reply, err := chunkpb.NewChunkClient(conn).Read(tryCtx, req)
	if err != nil {
		fr.cfg.Peers.Suspect(probe.Peer{Server: src.server})
		if now := time.Now(); ctx.Err() == nil {
			fr.healthOf(e.Chunk).failed(src.server, now)
		} else { // another runner has the result
			fr.healthOf(e.Chunk).gaveUp(src.server, bytes, now.Sub(start), now)
		}
		return nil, fmt.Errorf("server %s: %w", src.server, err)
	}
	if err := rpc.Errno(reply.Errno); err != nil {
		if errors.Is(err, dfs.EIO) {
			fr.cfg.Logger.Warn("a chunk server has damaged bytes, reading from another", "server", src.server.String(), "chunk", e.Chunk.String(), "record", e.Record, "reason", reply.Error)
		}
		return nil, fmt.Errorf("server %s: %s: %w", src.server, reply.Error, err)
	}
	now := time.Now()
	fr.cfg.Activity.Disk(ctx, time.Duration(reply.DiskNanos))
	fr.healthOf(e.Chunk).answered(src.server, bytes, now.Sub(start), now)
	fr.count(e.Ino, reply.Data)
	return reply, nil
}

// fetchPieces reads from a record that is cut in k data fragments, from all of them at once.
func (fr *Fetcher) fetchPieces(ctx context.Context, m *dfs.ClusterMap, e dfs.FileExtent, from, to int) (int, []byte, error) {
	size := e.Chunk.Layout().FragmentLen(int(e.RecordLen))
	first, last := from/size, (to-1)/size
	data := rpc.Alloc(to - from)
	fetch := func(i int) error {
		lo, hi := max(from-i*size, 0), min(to-i*size, size)
		off, got, err := fr.fetchPiece(ctx, m, e, i, lo, hi)
		if err == nil {
			copy(data[i*size+lo-from:], got[lo-off:hi-off])
			rpc.Free(got)
		}
		return err
	}
	errs := make([]error, last-first+1)
	var wg sync.WaitGroup
	for i := first; i < last; i++ {
		wg.Go(func() { errs[i-first] = fetch(i) })
	}
	errs[last-first] = fetch(last)
	wg.Wait()
	if err := cmp.Or(errs...); err != nil {
		rpc.Free(data)
		return 0, nil, err
	}
	return from, data, nil
}

// count counts bytes that a chunk server has returned for a file.
func (fr *Fetcher) count(ino dfs.Ino, data []byte) {
	fr.bytes.Add(uint64(len(data)))
	fr.cfg.Rates.Own().Fetched(len(data))
	fr.cfg.Activity.Fetched(ino, len(data), 0)
}
