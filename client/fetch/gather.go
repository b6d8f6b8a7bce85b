package fetch

import (
	"context"
	"fmt"
	"slices"

	"dfs"
	"dfs/internal/wait"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

// Each fsync leaves a record. So a log whose lines were synced one by one has thousands of tiny records, until the leader
// defragments it. The client gathers many of them by one request.

// gatherMax is the most records of one request. Each takes a page of the server's disk.
const gatherMax = dfs.RecordBytes / dfs.PageBytes

// tiny reports whether the record of a run can be gathered: it has one checksum, and each server has all of it.
func tiny(run []Part) bool {
	e := &run[0].Extent
	return e.RecordLen <= dfs.PageBytes && e.Chunk.Layout().Data() == 1
}

// batches divides the parts of a read among requests. A batch is one run, or several tiny ones of a chunk. Those share a
// request only as far as they could not all be fetched at once anyway.
func (fr *Fetcher) batches(parts []Part) (out [][][]Part) {
	runs := slices.Collect(Runs(parts, func(pt Part) dfs.Extent { return pt.Extent.Extent }))
	most := min((len(runs)+fetchMax-1)/fetchMax, gatherMax)
	if fr.disk != nil { // it may have each of the records
		most = 1
	}
	for len(runs) > 0 {
		n := 1
		for n < min(most, len(runs)) && tiny(runs[0]) && tiny(runs[n]) && runs[n][0].Extent.Chunk == runs[0][0].Extent.Chunk {
			n++
		}
		out, runs = append(out, runs[:n]), runs[n:]
	}
	return out
}

// fetchBatch fills the parts of a batch.
func (fr *Fetcher) fetchBatch(ctx context.Context, runs [][]Part) error {
	for len(runs) > 1 {
		bounded, cancel := wait.Bound(ctx, fr.cfg.OpTimeout)
		n, err := fr.gather(bounded, runs), error(nil)
		if n == 0 { // fetchRun waits for the servers, or says why the bytes are missing
			n, err = 1, fr.fetchRun(bounded, runs[0])
		}
		if cancel(); err != nil || n == len(runs) {
			return err
		}
		runs = runs[n:]
	}
	return fr.fetchRun(ctx, runs[0])
}

// gather fills the first runs by one request, and returns how many. The server decides that; an old one sends one record.
func (fr *Fetcher) gather(ctx context.Context, runs [][]Part) int {
	m, err := fr.cfg.Map(ctx)
	if err != nil {
		return 0
	}
	e := runs[0][0].Extent
	n, data, err := fr.race(ctx, e.Chunk, fr.sources(m, e.Chunk, e.Record/turnBytes), len(runs)*dfs.PageBytes, func(ctx context.Context, src source) (int, []byte, error) {
		return fr.requestTiny(ctx, src, runs)
	})
	if err != nil {
		return 0
	}
	defer rpc.Free(data)
	rest := data
	for _, run := range runs[:n] {
		first := &run[0]
		payload := rest[:first.Extent.RecordLen]
		rest = rest[len(payload):]
		for i := range run {
			copy(run[i].Dst, payload[run[i].Extent.Start:])
		}
		if first.Kept {
			continue
		}
		if flight, mine := fr.cache.Begin(keyOf(first.Extent.Extent), 0, len(payload)); mine {
			fr.cache.End(flight, 0, append(rpc.Alloc(len(payload))[:0], payload...))
		}
	}
	fr.unforeseen.Add(1)
	return n
}

// requestTiny asks a server for the records of some runs. It returns the verified payloads of the first n.
func (fr *Fetcher) requestTiny(ctx context.Context, src source, runs [][]Part) (n int, data []byte, err error) {
	e := runs[0][0].Extent
	req := &chunkpb.ReadRequest{
		Chunk: uint64(e.Chunk), Fragment: uint32(src.position), Record: e.Record, Len: e.RecordLen, Cluster: uint64(fr.cfg.Pool.Cluster()),
		Ino: uint64(e.Ino), At: e.Off, More: make([]uint32, len(runs)-1),
	}
	for i, run := range runs[1:] {
		req.More[i] = run[0].Extent.Record
	}
	fr.fetched.Add(1)
	reply, err := fr.send(ctx, src, e, req)
	if err != nil {
		return 0, nil, err
	}
	for rest := reply.Data; n < min(len(reply.Crcs), len(runs)); n++ {
		size := int(runs[n][0].Extent.RecordLen)
		if size > len(rest) || dfs.CRC(rest[:size]) != reply.Crcs[n] {
			break
		}
		rest = rest[size:]
	}
	if n == 0 {
		rpc.Free(reply.Data)
		return 0, nil, fmt.Errorf("server %s answered other bytes than those of the record at %d: %w", src.server, e.Record, dfs.EIO)
	}
	return n, reply.Data, nil
}
