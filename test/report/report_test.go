package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

const events = `{"Action":"output","Package":"dfs/a","Test":"TestPasses","Output":"chatter\n"}
{"Action":"pass","Package":"dfs/a","Test":"TestPasses"}
{"Action":"skip","Package":"dfs/a","Test":"TestPasses"}
{"Action":"output","Package":"dfs/a","Test":"TestFails/case","Output":"wrong\n"}
{"Action":"fail","Package":"dfs/a","Test":"TestFails/case"}
{"Action":"fail","Package":"dfs/a","Test":"TestFails"}
{"Action":"output","Package":"dfs/a","Test":"TestExcused","Output":"this machine lacks root\n"}
{"Action":"skip","Package":"dfs/a","Test":"TestExcused"}
{"Action":"output","Package":"dfs/a","Test":"TestSkips","Output":"too slow\n"}
{"Action":"skip","Package":"dfs/a","Test":"TestSkips"}
{"Action":"output","Package":"dfs/a","Test":"TestHangs","Output":"timed out\n"}
{"Action":"output","Package":"dfs/a","Output":"FAIL dfs/a\n"}
{"Action":"fail","Package":"dfs/a"}
`

func TestFailuresAndTestsThatDidNotRunAreNamed(t *testing.T) {
	var shown, checked strings.Builder
	r := results{}
	if err := r.read(strings.NewReader(events), &shown); err != nil || shown.String() != "wrong\ntimed out\nFAIL dfs/a\n" {
		t.Errorf("shown: %q, %v", &shown, err)
	}
	declared, err := testFunctions(fstest.MapFS{
		"a/a_test.go":          {Data: []byte("package a; func TestMain(); func TestPasses(); func TestFails(); func TestExcused(); func TestSkips(); func TestHangs()")},
		"a/testdata/a_test.go": {Data: []byte("package a; func TestIsData()")},
		"b/b_test.go":          {Data: []byte("//go:build never\n\npackage b; func FuzzHidden(); func Testimony()")},
	})
	if err != nil {
		t.Fatal(err)
	}
	const want = "skipped: dfs/a TestExcused this machine lacks root\nDID NOT RUN: dfs/a TestSkips too slow\n" +
		"DID NOT RUN: dfs/a TestHangs \nDID NOT RUN: dfs/b FuzzHidden \n2 of 6 test functions have run\n"
	if err := r.check(declared, &checked); err == nil || checked.String() != want {
		t.Errorf("%v\n%s", err, &checked)
	}
	if err := r.check(declared[:3], &checked); err != nil {
		t.Error(err)
	}
}

func TestCauseStandsAfterTheLogsOfDaemons(t *testing.T) {
	said := strings.Repeat("chatter\n", 20) + "the cause\nmaster.log:\n" + strings.Repeat("started\n", 50) + "--- FAIL\n"
	if got := string(withCauseLast([]byte(said))); !strings.HasSuffix(got, "the cause\n--- FAIL\n") {
		t.Error(got)
	}
}
