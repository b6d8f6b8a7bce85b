package server

import (
	"slices"
	"testing"

	"dfs"
	"dfs/meta"
)

func TestNamesHaveNoControlCharacters(t *testing.T) {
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
