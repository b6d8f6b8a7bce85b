package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"dfs"
	"dfs/chunk"
	"dfs/meta"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// What happens to the placement groups of a run, beside its faults.
const (
	firstGroups = 32
	splits      = 3
	lostReports = 4
)

// splitGroups has the leader double the groups several times.
func (r *run) splitGroups(rng *rand.Rand) {
	c := r.cluster
	for i := 1; i <= splits; i++ {
		time.Sleep(time.Duration(rng.Int64N(int64(r.length / splits))))
		c.until("wish for more groups", r.length+healTimeout, askEvery, func() error {
			if r.failed() {
				return nil
			}
			return c.ask(func(ctx context.Context, a adminpb.AdminClient) error {
				_, err := a.SetConfig(ctx, &adminpb.SetConfigRequest{Name: "placement-groups", Value: fmt.Sprint(r.groups << i)})
				return err
			})
		})
	}
}

// loseReports leaks chunks on servers, and loses the reports and replies that would name them. Only digests can find
// these chunks, and the end of the run wants them gone.
func (r *run) loseReports(rng *rand.Rand) {
	for range lostReports {
		time.Sleep(time.Duration(rng.Int64N(int64(r.length / lostReports))))
		servers := r.cluster.servers()
		d := servers[rng.IntN(len(servers))]
		r.mu.Lock()
		server := d.chunk
		r.mu.Unlock()
		if server == nil {
			continue
		}
		if err := r.leak(server.Store()); err != nil {
			r.logger.Info("no chunk is leaked", "node", d.name, "err", err)
		}
		server.Store().TakeAdded()
		r.later(func() error { return r.loseReply(server.ID()) })
	}
}

// leading returns the master that leads.
func (r *run) leading() (*metaserver.Server, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if d := r.cluster.leader(); d != nil {
		return d.master, nil
	}
	return nil, errors.New("no master leads")
}

// leak writes a chunk into one of a server's own groups, as a late append of a session that has ended does.
func (r *run) leak(store *chunk.Store) error {
	master, err := r.leading()
	if err != nil {
		return err
	}
	var ids []dfs.ChunkID
	_, err = master.Inspect(func(v meta.View) error {
		m, err := v.Map()
		if err != nil {
			return err
		}
		for seq := range uint64(64) {
			if id := dfs.MakeChunkID(dfs.DefaultLayout, 64-seq); slices.Contains(m.ActingOf(id), store.Node()) {
				ids = append(ids, id)
			}
		}
		ids, err = v.Deletable(0, ids)
		return err
	})
	if ids = slices.DeleteFunc(ids, store.Has); err != nil || len(ids) == 0 {
		return errors.Join(err, errors.New("no number is free"))
	}
	data := make([]byte, dfs.PageBytes)
	_, err = store.Append(chunk.Record{Chunk: ids[0], Session: 1, Offset: dfs.FirstRecord, RecordLen: dfs.PageBytes, CRCs: dfs.PageCRCs(nil, data), Data: data})
	if err == nil {
		r.logger.Info("FAULT: a chunk is leaked", "chunk", ids[0])
	}
	return err
}

// loseReply has the leader answer a report of a server, and drops the reply with its notices.
func (r *run) loseReply(server dfs.NodeID) error {
	master, err := r.leading()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	_, err = master.ReportChunks(ctx, &metapb.ReportChunksRequest{Server: uint64(server), Follows: true})
	return err
}
