package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math/bits"
	"slices"

	"dfs"
	"dfs/chunk/code"
	"dfs/chunk/record"
	"dfs/meta"
	"dfs/meta/query"
)

// whole returns what is wrong after all faults and clients have ended. The rows of all masters must be equal
// and sound, each chunk must have all its fragments, whole and equal, and nothing may be left over. The run
// repeats it until all is well, so the quick checks come first.
func (c *cluster) whole() error {
	var chunks []meta.Chunk
	var m *dfs.ClusterMap
	live := map[dfs.ChunkID][]uint32{}
	_, err := c.masters[0].master.Inspect(func(v meta.View) (err error) {
		if err = c.left(v); err != nil {
			return err
		}
		if m, err = v.Map(); err != nil {
			return err
		}
		if want := m.Setting("placement-groups", 0); int64(m.Buckets) < want {
			return fmt.Errorf("%d placement groups of %d", m.Buckets, want)
		}
		chunks, err = v.Chunks(0, 1<<20)
		if err = errors.Join(err, complete(m, chunks)); err != nil {
			return err
		}
		return v.EachExtentRow(func(r meta.ExtentRow) error {
			for e := range meta.Records(r.Extent) {
				live[e.Chunk] = append(live[e.Chunk], e.Record)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	// The scrub finds damage, which takes minutes. So look at the damaged chunk first.
	slices.SortFunc(chunks, func(a, b meta.Chunk) int { return cmp.Compare(btoi(b.ID == c.damaged), btoi(a.ID == c.damaged)) })
	if err := c.chunksWhole(m, chunks, live); err != nil {
		return err
	}
	return c.rows()
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// rows compares the rows of all masters.
func (c *cluster) rows() error {
	var first uint64
	var sums []uint64
	var indexes []uint64
	for _, m := range c.masters {
		h := fnv.New64a()
		var problems []query.Problem
		index, err := m.master.Inspect(func(v meta.View) error {
			problems = query.CheckView(v)
			return v.EachRow(func(k, row []byte) error {
				fmt.Fprintf(h, "%d %d ", len(k), len(row))
				_, _ = h.Write(k)
				_, err := h.Write(row)
				return err
			})
		})
		if err != nil {
			return fmt.Errorf("rows of %s: %w", m.name, err)
		}
		if len(problems) > 0 {
			c.failf("rows of %s at %d: %v", m.name, index, problems)
			return nil
		}
		first = max(first, index)
		sums, indexes = append(sums, h.Sum64()), append(indexes, index)
	}
	for i, index := range indexes {
		if index != first {
			return fmt.Errorf("%s is at %d, another master at %d", c.masters[i].name, index, first)
		}
		if sums[i] != sums[0] {
			c.failf("the rows of %s at %d are not those of %s", c.masters[i].name, index, c.masters[0].name)
			return nil
		}
	}
	return nil
}

// left returns what is left over.
func (c *cluster) left(v meta.View) error {
	n, err := v.Counters()
	if err != nil {
		return err
	}
	if n.Sessions > 0 || n.Orphans > 0 {
		return fmt.Errorf("%d sessions and %d orphans are left", n.Sessions, n.Orphans)
	}
	for _, d := range c.servers() {
		var lost error
		for _, id := range d.chunk.Store().Chunks() {
			if _, there, err := v.Chunk(id); err != nil || !there {
				lost = errors.Join(err, fmt.Errorf("%s has chunk %v, which nobody knows", d.name, id))
			}
		}
		if lost != nil {
			return lost
		}
	}
	return nil
}

// complete returns which chunks lack a fragment, by the masters' account.
func complete(m *dfs.ClusterMap, chunks []meta.Chunk) error {
	for _, k := range chunks {
		home := m.Home[k.ID.PG(m.Buckets)]
		if slices.ContainsFunc(home, func(id dfs.NodeID) bool { return id != 0 && m.Server(id).Class != k.ID.Layout().Class() }) {
			return fmt.Errorf("chunk %v lies on a server of another class", k.ID)
		}
		if k.Live == 0 || !k.Sealed {
			return fmt.Errorf("chunk %v: %d live bytes, sealed %v", k.ID, k.Live, k.Sealed)
		}
		if bits.OnesCount32(k.Present) != len(home) {
			return fmt.Errorf("chunk %v: of %d fragments these are there: %b", k.ID, len(home), k.Present)
		}
	}
	return nil
}

// chunksWhole returns which chunks lack a fragment on the servers' disks. live has the records that extents name.
func (c *cluster) chunksWhole(m *dfs.ClusterMap, chunks []meta.Chunk, live map[dfs.ChunkID][]uint32) error {
	servers := map[dfs.NodeID]*daemon{}
	for _, d := range c.servers() {
		servers[d.chunk.ID()] = d
	}
	for _, k := range chunks {
		c.damaged = k.ID
		home := m.Home[k.ID.PG(m.Buckets)]
		var fragments [][]piece
		for _, id := range home {
			d := servers[id]
			if d == nil {
				return fmt.Errorf("chunk %v: no server %v", k.ID, id)
			}
			f, err := pieces(d, k)
			if err != nil {
				return fmt.Errorf("%s: %w", d.name, err)
			}
			fragments = append(fragments, f)
		}
		if err := cmp.Or(dropHoles(fragments, live[k.ID]), agree(k.ID.Layout(), fragments)); err != nil {
			return fmt.Errorf("chunk %v on servers %v: %w", k.ID, home, err)
		}
	}
	return nil
}

// piece is what a fragment has of one record, or a hole.
type piece struct {
	at, hole, size uint32
	data           []byte
}

func (p piece) String() string {
	if p.hole > 0 {
		return fmt.Sprintf("%d: hole of %d", p.at, p.hole)
	}
	return fmt.Sprintf("%d: %d", p.at, p.size)
}

// dropHoles takes out of all fragments what is a hole in one, and fails if that is a live record. The holes may differ: a
// server that repairs its fragment can copy dead records from one that has not made its holes yet.
func dropHoles(fragments [][]piece, live []uint32) error {
	holes := slices.DeleteFunc(slices.Concat(fragments...), func(p piece) bool { return p.hole == 0 })
	for _, h := range holes {
		within := func(at uint32) bool { return at >= h.at && at < h.at+h.hole }
		if i := slices.IndexFunc(live, within); i >= 0 {
			return fmt.Errorf("the live record at %d is in a hole (%v)", live[i], h)
		}
		for i := range fragments {
			fragments[i] = slices.DeleteFunc(fragments[i], func(p piece) bool { return within(p.at) })
		}
	}
	return nil
}

// agree returns where fragments do not belong together. Copies must be equal, and parity must fit the data.
func agree(l dfs.Layout, fragments [][]piece) error {
	for i, first := range fragments[0] {
		record := make([][]byte, len(fragments))
		for k, f := range fragments {
			if len(f) != len(fragments[0]) || f[i].at != first.at || f[i].size != first.size {
				return fmt.Errorf("fragment %d has other records than the first:\n%v\n%v", k, f, fragments[0])
			}
			record[k] = f[i].data
		}
		for k := l.Data(); k < len(record); k++ {
			want, err := code.Rebuild(l, record, k)
			if err != nil {
				return fmt.Errorf("record at %d: %w", first.at, err)
			}
			if !bytes.Equal(want, record[k]) {
				return fmt.Errorf("record at %d: fragment %d is not what the others give", first.at, k)
			}
		}
	}
	return nil
}

// pieces reads the payload of all records of a fragment, holes as such.
func pieces(d *daemon, k meta.Chunk) (out []piece, err error) {
	store := d.chunk.Store()
	if err := store.Verify(k.ID, k.Committed, func(int) error { return nil }); err != nil {
		return nil, err
	}
	raw, err := store.ReadRaw(k.ID, dfs.FirstRecord, make([]byte, k.Committed-dfs.FirstRecord))
	if err != nil {
		return nil, err
	}
	in := record.NewStream(bytes.NewReader(raw.Data), dfs.FirstRecord)
	for in.Off() < k.Committed {
		h, data, err := in.Next()
		if err != nil {
			return nil, err
		}
		out = append(out, piece{h.Offset, h.Hole, h.Len, slices.Clone(data)})
	}
	return out, nil
}
