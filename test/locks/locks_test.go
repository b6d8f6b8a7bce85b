package locks

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func faultsOf(t *testing.T, pattern string) []string {
	t.Helper()
	faults, err := Check("../..", pattern)
	if err != nil {
		t.Fatal(err)
	}
	return faults
}

// accepted lists known faults, each with the reason why it stays. A fault is named by the beginning of its place and a
// part of its text.
var accepted = []struct{ at, text, reason string }{}

func TestTreeFollowsTheRules(t *testing.T) {
	needed := make([]bool, len(accepted))
	for _, fault := range faultsOf(t, "./...") {
		i := slices.IndexFunc(accepted, func(a struct{ at, text, reason string }) bool {
			return strings.HasPrefix(fault, a.at) && strings.Contains(fault, a.text)
		})
		if i < 0 {
			t.Error(fault)
			continue
		}
		needed[i] = true
	}
	for i, a := range accepted {
		if !needed[i] {
			t.Errorf("%s has no such fault any more: remove %q (%s) from the list of accepted ones", a.at, a.text, a.reason)
		}
	}
}

func TestEachFaultIsFound(t *testing.T) {
	const dir = "test/locks/testdata/faults"
	var want []string // FILE:LINE: a part of the text
	files, err := filepath.Glob("testdata/faults/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if _, part, ok := strings.Cut(line, "want: "); ok {
				want = append(want, fmt.Sprintf("%s/%s:%d: %s", dir, filepath.Base(file), i+1, part))
			}
		}
	}
	if len(want) == 0 {
		t.Fatal("the planted faults are gone")
	}
	for _, fault := range faultsOf(t, "./"+dir) {
		at, text, _ := strings.Cut(fault, ": ")
		i := slices.IndexFunc(want, func(w string) bool {
			wantAt, part, _ := strings.Cut(w, ": ")
			return at == wantAt && strings.Contains(text, part)
		})
		if i < 0 {
			t.Errorf("this is right, but the checker says: %s", fault)
			continue
		}
		want = slices.Delete(want, i, i+1)
	}
	for _, w := range want {
		t.Errorf("not found: %s", w)
	}
}

func TestLockOrderIsATreeOfLocksThatExist(t *testing.T) {
	got := strings.Join(faultsOf(t, "./test/locks/testdata/circle"), "\n")
	for _, part := range []string{"the lock order goes in a circle at test/locks/testdata/circle.egg.mu", "the lock order names fox.mu, which is not there"} {
		if !strings.Contains(got, part) {
			t.Errorf("%q is missing in:\n%s", part, got)
		}
	}
}
