package server

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"dfs"
	"dfs/proto/chunkpb"
)

// The records of three copies: the second lacks the last record, and the third has a torn one before it.
func TestReplayCountsWhatMayHaveBeenSynced(t *testing.T) {
	record := func(end uint32, intents string) *chunkpb.IntentsReply_Record {
		return &chunkpb.IntentsReply_Record{End: end, Intents: []byte(intents)}
	}
	copies := []sealedCopy{
		{records: map[uint32]*chunkpb.IntentsReply_Record{4: record(8, "a"), 8: record(12, "b"), 12: record(16, "c")}, end: 16},
		{}, // has not answered
		{records: map[uint32]*chunkpb.IntentsReply_Record{4: record(8, "a"), 8: record(12, "b")}, end: 12},
		{records: map[uint32]*chunkpb.IntentsReply_Record{4: record(8, "a"), 8: record(12, "other"), 12: record(16, "c")}, end: 8},
	}
	for policy, want := range map[string]string{"copies=3": "[4 12]", "ec=2+2": "[4]"} {
		layout, err := dfs.ParseLayout(policy)
		records, _ := syncedRecords(copies, layout)
		if got := fmt.Sprint(slices.Sorted(maps.Keys(records))); err != nil || got != want {
			t.Errorf("%s: the records at %s count, want %s: %v", policy, got, want, err)
		}
	}
	if len(copies[0].records) != 3 {
		t.Error("the records of the first copy have changed")
	}
	for data, want := range map[int]uint32{1: 16, 2: 12, 3: 8} {
		if got := readableEnd(copies, data); got != want {
			t.Errorf("with %d data fragments the chunk can be read up to %d, want %d", data, got, want)
		}
	}
	for committed, want := range map[uint32]string{8: "[]", 12: "[3]", 16: "[2 3]"} {
		if got := fmt.Sprint(tornCopies(copies, committed)); got != want {
			t.Errorf("committed up to %d, the copies %s are torn, want %s", committed, got, want)
		}
	}
}
