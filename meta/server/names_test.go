package server

import (
	"slices"
	"testing"

	"dfs"
	"dfs/meta"
)

func TestNamesInAnyCase(t *testing.T) {
	list := []string{"a", "B", "Cc", "cC"}
	for name, want := range map[string]int{"A": 0, "b": 1, "cC": 3, "cc": -1, "d": -1} {
		if got := indexByName(list, name, func(s string) string { return s }); got != want {
			t.Errorf("%s: got %d, want %d", name, got, want)
		}
	}
	if checkNames("db-1", "zone ä") != nil || checkNames("a", "b\nhealth    ok") == nil {
		t.Error("want names without control characters")
	}
}

func TestOnlyTheFullestQuotasHaveSeries(t *testing.T) {
	half, full := &meta.Quota{Used: dfs.Use{Bytes: 5}, Max: dfs.Use{Bytes: 10}}, &meta.Quota{Used: dfs.Use{Files: 2}, Max: dfs.Use{Files: 2}}
	if got := fullest([]*meta.Quota{{Used: dfs.Use{Bytes: 9}}, half, full}, 2); !slices.Equal(got, []*meta.Quota{full, half}) {
		t.Errorf("got %v", got)
	}
}
