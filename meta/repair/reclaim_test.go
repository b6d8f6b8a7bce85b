package repair

import (
	"slices"
	"testing"

	"dfs"
)

// The leader reads all extents only when enough bytes have died since the last time.
func TestLookForDeadBytesIsPaidForByThem(t *testing.T) {
	s := newStored(t)
	s.write(8, true) // of which a quarter lives
	kp := s.keeper()
	pays := func(want bool) {
		t.Helper()
		if err := kp.chunks.update(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got, err := kp.reclaimWorth(); err != nil || got != want {
			t.Fatalf("%d bytes are dead, %d extents to be read: worth it %v, %v", kp.chunks.repairState().DyingRaw, kp.reclaims.extents, got, err)
		}
	}
	pays(true)
	kp.reclaims.extents = kp.chunks.repairState().DyingRaw/reclaimPays + 1
	pays(false)
	kp.reclaims.extents--
	pays(true)
	list, _, err := kp.findLive()
	if err != nil || len(list) != 8 || kp.reclaims.extents != 8 {
		t.Fatalf("%d chunks are dying among %d extents, %v", len(list), kp.reclaims.extents, err)
	}
	for _, d := range list {
		end := dfs.FirstRecord + uint32(dfs.RecordSpace(d.chunk.ID.Layout().FragmentLen(1<<20)))
		if got := d.spans(); !slices.Equal(got, []uint32{dfs.FirstRecord, end}) {
			t.Errorf("%v: %v is live, want up to %d", d.chunk.ID, got, end)
		}
	}
	kp.orderHoles(list)
	if st := kp.chunks.repairState(); st.DyingRaw != 0 || len(kp.chunks.mostDead()) != 0 {
		t.Errorf("reclaimed bytes still count as dead: %+v", st)
	}
	pays(false)
}

// The servers of a chunk punch holes one after the other. A server that is down has its turn when it is back.
func TestServerThatWasDownMakesItsHoles(t *testing.T) {
	id := dfs.MakeChunkID(dfs.DefaultLayout, 1)
	m := &dfs.ClusterMap{Buckets: 1, Home: map[dfs.PG][]dfs.NodeID{id.PG(1): {1, 2, 3}}}
	for server := range dfs.NodeID(3) {
		m.Servers = append(m.Servers, dfs.Server{ID: server + 1, State: dfs.ServerUp})
	}
	m.Servers[0].State = dfs.ServerDown
	r := reclaims{orders: map[dfs.ChunkID]*reclaim{id: {todo: 0b111}}}
	turn := func(want dfs.NodeID) {
		t.Helper()
		for server := range dfs.NodeID(3) {
			if asked := len(r.next(m, server+1)) > 0; asked != (server+1 == want) {
				t.Fatalf("server %d is asked: %v, want it of server %d only", server+1, asked, want)
			}
		}
		r.made(m, want, []uint64{uint64(id)})
	}
	turn(2)
	turn(3)
	turn(0) // the one that is left is down
	m.Servers[0].State = dfs.ServerUp
	turn(1)
	if turn(0); !r.none() {
		t.Error("the order is not forgotten")
	}
}
