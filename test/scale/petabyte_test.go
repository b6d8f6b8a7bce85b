package scale

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/meta/server"
	"dfs/proto/chunkpb"
	"dfs/proto/metapb"
)

// BenchmarkScaleDaemonPetabyte gives a master the rows of full chunks in three copies. No disk here has room for their fragments,
// so the benchmark plays the chunk servers. The last chunk lacks a copy.
func BenchmarkScaleDaemonPetabyte(b *testing.B) {
	eachSize(b, "records", "150000,1500000", func(c *cluster, chunks int) {
		c.playServers()
		fs := c.client()
		c.ok(fs.WriteFile(c.Context(), root, "/f", nil, 0o644))
		file, err := fs.Lookup(c.Context(), root, dfs.RootIno, "f")
		c.ok(errors.Join(err, fs.Close()))
		f := &largeFile{ino: uint64(file.Ino), chunks: uint64(chunks), epoch: c.status().Epoch}
		c.master.stop(syscall.SIGTERM)
		c.report(float64(c.plant(f))/float64(chunks), "B/chunk")

		began := time.Now()
		c.master.start()
		c.status()
		c.await("the repair", func() bool { return c.askRepairs() == f.chunk(f.chunks-1) })
		c.report(time.Since(began).Seconds(), "s-until-repair")
		c.report(c.master.processor(), "cpu-s-until-repair")

		const idle = 20
		time.Sleep(5 * time.Second)
		c.report(c.master.spends(func() {
			for i := range uint64(idle) {
				c.askRepairs()
				if id := i%10 + 1; id <= played {
					_, err := metapb.NewClusterClient(c.conn()).ReportChunks(c.Context(), &metapb.ReportChunksRequest{Server: id, Follows: true})
					c.ok(err)
				}
				time.Sleep(time.Second)
			}
		})/idle/1e4, "%core-idle")
		c.report(c.master.memory(), "MiB-idle")
		if st := c.status(); st.Chunks != f.chunks || st.Repair.Chunks != 0 {
			c.Fatalf("the leader has %d chunks, and repairs %v", st.Chunks, st.Repair)
		}
		empty := newCluster(c.B)
		empty.playServers()
		c.tree = &tree{first: uint64(dfs.RootIno), folders: 1}
		empty.tree = c.tree
		c.compareCreates(empty, 1)
		c.report(c.master.peak(), "MiB-most")
	})
}

// played is the number of chunk servers without a disk.
const played = 3

// playedServer answers probes, and claims a new copy of the metadata.
type playedServer struct {
	chunkpb.UnimplementedChunkServer
	id, cluster uint64
}

func (s playedServer) Ping(context.Context, *chunkpb.PingRequest) (*chunkpb.PingReply, error) {
	return &chunkpb.PingReply{Server: s.id}, nil
}

func (s playedServer) Backups(context.Context, *chunkpb.BackupsRequest) (*chunkpb.BackupsReply, error) {
	return &chunkpb.BackupsReply{Backups: []*chunkpb.BackupInfo{{Cluster: s.cluster, MadeUnix: uint64(time.Now().Unix())}}}, nil
}

func (c *cluster) playServers() {
	cluster := c.status().Cluster
	for id := uint64(1); id <= played; id++ {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		c.ok(err)
		g, name := grpc.NewServer(), fmt.Sprint("chunk-", id)
		chunkpb.RegisterChunkServer(g, playedServer{id: id, cluster: cluster})
		go func() { _ = g.Serve(l) }() // ends with Stop
		c.Cleanup(g.Stop)
		_, err = metapb.NewClusterClient(c.conn()).Join(c.Context(), &metapb.JoinRequest{Server: &metapb.Server{Id: id, Name: name, Host: name, Addr: l.Addr().String(), Weight: 1}})
		c.ok(err)
	}
}

// askRepairs asks for the work of each server, and reports it as done. It returns the last chunk; 0 if there is none.
func (c *cluster) askRepairs() (chunk dfs.ChunkID) {
	leader := metapb.NewClusterClient(c.conn())
	for id := uint64(1); id <= played; id++ {
		r, err := leader.Repairs(c.Context(), &metapb.RepairsRequest{Server: id})
		c.ok(err)
		for _, x := range r.Repairs {
			chunk = dfs.ChunkID(x.Fragment.Chunk)
			_, err := leader.Repairs(c.Context(), &metapb.RepairsRequest{Server: id, Have: []uint64{x.Fragment.Chunk}})
			c.ok(err)
		}
	}
	return chunk
}

// largeFile is a file that was written in order.
type largeFile struct {
	ino, chunks, epoch uint64
	first              uint64 // the number of its first chunk
}

const chunkPayload = chunkRecords * dfs.RecordBytes

func (f *largeFile) chunk(i uint64) dfs.ChunkID { return dfs.MakeChunkID(dfs.DefaultLayout, f.first+i) }

func (f *largeFile) account(rows map[string][]byte) {
	const nextChunk, chunks, allBytes = 2, 7, 8
	countersKey, size := string(key(nil, 'B')), f.chunks*chunkPayload
	counters := numbersOf(rows[countersKey])
	f.first = counters[nextChunk]
	counters[nextChunk] += f.chunks
	counters[chunks] += 2 * f.chunks
	counters[allBytes] += 2 * size
	rows[countersKey] = varints(nil, counters...)
	rows[string(key(nil, 'I', f.ino))] = inodeRow(nil, dfs.DefaultLayout, f.ino, 0, 1, size)
	groups := map[dfs.PG]uint64{}
	for i := range f.chunks {
		groups[f.chunk(i).PG(server.DefaultBuckets)]++
	}
	for pg, n := range groups {
		rows[string(key(nil, 'H', uint64(pg)))] = varints(nil, 1, n)
	}
}

func (f *largeFile) rows(put func(k, v []byte)) {
	const sealed, session = 1, 1
	var k, v []byte
	for i := range f.chunks {
		present := uint64(0b111)
		if i == f.chunks-1 {
			present = 0b011
		}
		k, v = key(k, 'C', uint64(f.chunk(i))), varints(v[:0], 1, sealed, session, present, f.epoch, fullChunk, chunkPayload)
		put(k, v)
	}
	for i := range f.chunks {
		v = binary.BigEndian.AppendUint64(varints(v[:0], 1, chunkPayload), uint64(f.chunk(i)))
		k, v = key(k, 'E', f.ino, i*chunkPayload), varints(v, dfs.FirstRecord, dfs.RecordBytes, 0)
		put(k, v)
	}
}
