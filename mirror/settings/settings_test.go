package settings

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/object"
	"dfs/proto/metapb"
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

func TestNothingExpiresInABucketThatHasLostItsVersions(t *testing.T) {
	stored, _ := proto.Marshal(&metapb.Bucket{Owner: &metapb.Actor{}, Settings: map[string][]byte{object.LifecycleSetting: []byte("<Status>Enabled</Status>")}})
	for at, want := range map[string]string{"/box": "Disabled", "/other": "Enabled"} {
		b, err := bucketBelow("/", &mirrorpb.Settings{Versioned: [][]byte{[]byte("/box")}}, &mirrorpb.Settings_Bucket{Path: []byte(at), Bucket: stored})
		if !strings.Contains(b.String(), want) {
			t.Errorf("%s: %v, %v", at, b, err)
		}
	}
}
