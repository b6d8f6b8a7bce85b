package fetch

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs"
	"dfs/client/diskcache"
	"dfs/internal/protocol/timeline"
	"dfs/internal/wait"
)

// UseDisk puts a disk cache in front of the chunk servers, before the first read. Close closes it.
func (fr *Fetcher) UseDisk(c *diskcache.Cache) {
	for i := range fr.warming {
		fr.warming[i] = make(chan struct{}, 1)
	}
	fr.disk = c
}

// Disk returns the disk cache; nil if there is none.
func (fr *Fetcher) Disk() *diskcache.Cache { return fr.disk }

// onDisk names the record of an extent for the disk cache. near says that a chunk server on this machine has it.
func (fr *Fetcher) onDisk(ctx context.Context, e dfs.Extent) (r diskcache.Record, near bool, err error) {
	ctx, cancel := wait.Bound(ctx, fr.cfg.OpTimeout)
	defer cancel()
	m, err := fr.cfg.Map(ctx)
	if err != nil {
		return r, false, err
	}
	life := fnv.New64a()
	fmt.Fprint(life, uint64(m.Epoch)/dfs.RestoreJump, " ", m.Settings[dfs.RestoredSetting], fr.startsOf(m).Origin(e.Chunk.Seq()))
	near = e.Chunk.Layout().Data() == 1 && slices.ContainsFunc(m.ActingOf(e.Chunk), fr.direct.here)
	return diskcache.Record{Life: life.Sum64(), Chunk: e.Chunk, At: e.Record, Length: e.RecordLen}, near, fr.cfg.Revocation()
}

// parsedStarts is timeline.StartsSetting, which every read needs and which rarely changes.
type parsedStarts struct {
	text string
	list timeline.Starts
}

func (fr *Fetcher) startsOf(m *dfs.ClusterMap) timeline.Starts {
	p, text := fr.starts.Load(), m.Settings[timeline.StartsSetting]
	if p == nil || p.text != text {
		p = &parsedStarts{text, timeline.ParseStarts(text)}
		fr.starts.Store(p)
	}
	return p.list
}

// load returns at least the bytes of a part. From the disk it takes no more, and from the servers [lo, hi) of the record.
// data begins at off, and is from rpc.Alloc.
func (fr *Fetcher) load(ctx context.Context, pt Part, lo, hi int) (off int, data []byte, err error) {
	e := pt.Extent
	if fr.disk == nil {
		return fr.fetchRecord(ctx, e, lo, hi, pt.Doubts)
	}
	r, near, err := fr.onDisk(ctx, e.Extent)
	if err != nil {
		return 0, nil, err
	}
	if off, data = fr.disk.Read(ctx, r, int(e.Start), int(e.Start+e.Len)); data != nil {
		fr.cfg.Activity.Fetched(e.Ino, 0, len(data))
		return off, data, nil
	}
	lo, hi = r.Pages(lo, hi)
	if off, data, err = fr.fetchRecord(ctx, e, lo, hi, pt.Doubts); err == nil && !near {
		fr.disk.Offer(r, off, data)
	}
	return off, data, err
}

const warmAtOnce = 4

// WarmAll is Warm for several parts, with Part.Doubts.
func (fr *Fetcher) WarmAll(ctx context.Context, parts []Part, doubts bool, w diskcache.Warming) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(warmAtOnce)
	for _, pt := range parts {
		pt.Doubts = doubts
		group.Go(func() error { return fr.Warm(ctx, pt, w) })
	}
	return group.Wait()
}

// Warm returns when the disk cache has the extent of a part. For a small file it fetches the whole record, which has its
// neighbours.
func (fr *Fetcher) Warm(ctx context.Context, pt Part, w diskcache.Warming) error {
	e := pt.Extent
	r, _, err := fr.onDisk(ctx, e.Extent)
	if err != nil {
		return err
	}
	account := fr.cfg.Rates.Own()
	if err := account.BeginRead(ctx, int(e.Len)); err != nil {
		return err
	}
	defer account.EndRead(int(e.Len))
	turn := fr.warming[(uint64(e.Chunk)+uint64(e.Record/dfs.PageBytes))%uint64(len(fr.warming))]
	select {
	case turn <- struct{}{}: // else each of the neighbours would fetch the record
		defer func() { <-turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	from, to := r.Pages(int(e.Start), int(e.Start+e.Len))
	return fr.disk.Warm(ctx, r, from, to, w, func() (int, []byte, error) {
		if pt.Packed {
			return fr.fetchRecord(ctx, e, 0, int(e.RecordLen), pt.Doubts)
		}
		return fr.fetchRecord(ctx, e, from, to, pt.Doubts)
	})
}
