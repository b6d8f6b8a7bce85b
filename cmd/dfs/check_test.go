package main

import (
	"slices"
	"strings"
	"testing"

	"dfs/proto/adminpb"
)

// TestCheckCountsWhatAnotherMasterHadLookedAt: a check that resumes at a new leader keeps its earlier counts.
func TestCheckCountsWhatAnotherMasterHadLookedAt(t *testing.T) {
	v := viewAfter(nil, 0)
	v.take(&adminpb.CheckReply{Files: 5, Chunks: 10, Fragments: 30, Bytes: 1000, Total: 40, Next: 0x77, Findings: []*adminpb.Finding{
		{Kind: "damaged", Chunk: 0x33}, {Id: 1, Kind: "metadata", Ino: 7},
	}})
	if got := v.chunks(); len(got) != 1 || got[0] != 0x33 {
		t.Errorf("chunks to be looked at again: %x", got)
	}
	v = viewAfter(v, v.next)
	if v.next != 0x77 || v.Chunks != 10 {
		t.Errorf("before the next master says anything: %+v", v)
	}
	for range 2 { // each answer has the sums so far
		v.take(&adminpb.CheckReply{Files: 5, Chunks: 3, Fragments: 9, Bytes: 100, Total: 40, Next: 0x99})
	}
	if v.Chunks != 13 || v.Fragments != 39 || v.Bytes != 1100 || v.next != 0x99 {
		t.Errorf("behind that: %+v", v)
	}
	if text := v.progress(); !strings.Contains(text, "27 chunks to go, about ") {
		t.Error(text)
	}
	v.take(&adminpb.CheckReply{Chunks: 3, Total: 40, Next: 0}) // another part of the answer
	if v.next != 0x99 {
		t.Errorf("it would begin anew, after %x", v.next)
	}
}

func TestCheckShowsFewFilesOrAll(t *testing.T) {
	v := viewAfter(nil, 0)
	v.take(&adminpb.CheckReply{Findings: []*adminpb.Finding{{}, {Id: 1}}})
	v.take(&adminpb.CheckReply{Findings: []*adminpb.Finding{{Files: slices.Repeat([]string{"/f"}, 30), FileCount: 33}}})
	v.take(&adminpb.CheckReply{MoreFiles: [][]byte{[]byte("/g"), []byte("/\xff"), []byte("/last")}})
	if f := v.Findings[0]; len(f.Files) != 33 || len(f.Exact) != 33 {
		t.Errorf("%d paths, %d as bytes", len(f.Files), len(f.Exact))
	}
	for _, v.allFiles = range []bool{false, true} {
		var out strings.Builder
		v.printFindings(&out)
		if text := out.String(); strings.Contains(text, "/last") != v.allFiles || strings.Contains(text, "and 13 more: --all-files") == v.allFiles {
			t.Errorf("all files: %v\n%s", v.allFiles, text)
		}
	}
}
