package settings

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/object"
	"dfs/object/policy"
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

func TestSuspendedPolicyOnlyDenies(t *testing.T) {
	const rest = `"Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}`
	text := suspend([]byte(`{"Statement":[{"Effect":"Allow","Principal":"*",` + rest + `,{"Effect":"Deny","Principal":{"AWS":"eve"},` + rest + `]}`))
	p, err := policy.Parse(suspend(text), "box")
	for caller, want := range map[string]policy.Effect{"bob": policy.Silent, "eve": policy.Deny} {
		r := &policy.Request{Caller: caller, Actions: []string{"s3:GetObject"}, Resource: "box/f", Values: func(string, string) []string { return []string{"2026-01-01T00:00:00Z"} }}
		if got := p.Decide(r); got != want || err != nil {
			t.Errorf("%s says %q to %s: %v", text, got, caller, err)
		}
	}
}
