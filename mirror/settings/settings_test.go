package settings

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/proto/mirrorpb"
)

func TestEachPartThatOverlapsVersionsNamesThem(t *testing.T) {
	encoded, err := proto.Marshal(&mirrorpb.Settings{Versioned: [][]byte{[]byte("/a/box"), []byte("/b")}})
	if err != nil {
		t.Fatal(err)
	}
	for part, want := range map[string]int{"": 2, "a": 1, "/a/box/": 1, "a/box/2026": 1, "a/boxes": 0, "c": 0} {
		if got := LostVersions(encoded, part); len(got) != want {
			t.Errorf("%q: %v, want %d", part, got, want)
		}
	}
}
