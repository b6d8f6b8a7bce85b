package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func nodes(names string, surveys map[string]survey) (all []storageNode) {
	for name := range strings.FieldsSeq(names) {
		all = append(all, storageNode{name: name, zone: name[:1], survey: surveys[name]})
	}
	return all
}

func TestOnlyEmptyDisksGetAFounder(t *testing.T) {
	master, chunks := survey{Master: "x", Chunks: []string{"x"}}, survey{Chunks: []string{"x"}}
	for name, c := range map[string]struct {
		site      site
		want      plan
		refusal   string
		protects  bool
		hasPolicy bool
		masters   int
	}{
		"new, over the zones":      {site: site{nodes: nodes("a1 a2 a3 b1 c1", nil)}, want: plan{founder: "a1", add: []string{"a1", "b1", "c1"}}},
		"labels of the admin stay": {site: site{labelled: []string{"a2"}, nodes: nodes("a1 a2 b1 c1", nil)}, want: plan{founder: "a2", add: []string{"b1", "c1"}}},
		"a repeat keeps the founder": {
			site: site{founder: "c1", labelled: []string{"a1", "b1", "c1"}, nodes: nodes("a1 b1 c1", nil)}, want: plan{founder: "c1"},
		},
		"old disks without Secret and labels": {
			site: site{nodes: nodes("a1 a2 a3 a4 b1", map[string]survey{"a1": chunks, "a2": master, "a3": master, "a4": master})},
			want: plan{id: "x", add: []string{"a2", "a3", "a4"}},
		},
		"an upgrade": {site: site{id: "x", runs: true, labelled: []string{"a1", "b1", "c1"}}, want: plan{id: "x"}},
		"more masters, by surveys from before the founding": {
			site: site{id: "x", runs: true, labelled: []string{"b1"}, nodes: nodes("a1 b1 b2 c1", nil)}, want: plan{id: "x", add: []string{"a1", "c1"}},
		},
		"a master runs, and the Secret is gone": {site: site{runs: true, labelled: []string{"a1"}, nodes: nodes("a1 b1 c1", nil)}, want: plan{add: []string{"b1", "c1"}}},
		"one node":                              {site: site{nodes: nodes("a1", nil)}, masters: 1, hasPolicy: true, want: plan{founder: "a1", add: []string{"a1"}}},
		"one node for three copies":             {site: site{nodes: nodes("a1", nil)}, masters: 1, refusal: "too few"},
		"two nodes for three masters":           {site: site{nodes: nodes("a1 b1", nil)}, hasPolicy: true, refusal: "too few"},
		"the Secret alone":                      {site: site{id: "x", nodes: nodes("a1 b1 c1", nil)}, refusal: "no node has the folder", protects: true},
		"chunks alone":                          {site: site{nodes: nodes("a1 b1 c1", map[string]survey{"c1": chunks})}, refusal: "no node has the folder", protects: true},
		"two clusters":                          {site: site{id: "y", nodes: nodes("a1 b1 c1", map[string]survey{"b1": master})}, refusal: "b1 has a folder of cluster x", protects: true},
		"a disk that cannot be read":            {site: site{nodes: nodes("a1 b1 c1", map[string]survey{"b1": {Trouble: "EIO"}})}, refusal: "may have data", protects: true},
		"the founder is gone":                   {site: site{founder: "d1", nodes: nodes("a1 b1 c1", nil)}, refusal: "may have made", protects: true},
		"the folder of a removed master": {
			site: site{nodes: nodes("a1 b1 c1", map[string]survey{"a1": master, "b1": {Master: "x", Written: time.Unix(1e9, 0)}})}, masters: 1, refusal: "b1 (last written 2001-",
		},
		"the admin has chosen a folder": {
			site: site{labelled: []string{"b1"}, nodes: nodes("a1 b1 c1", map[string]survey{"a1": master, "b1": master})}, masters: 1, want: plan{id: "x"},
		},
		"more folders than masters": {site: site{nodes: nodes("a1 b1 c1", map[string]survey{"a1": master, "b1": master})}, masters: 1, refusal: "raise it"},
	} {
		if c.masters == 0 {
			c.masters = 3
		}
		got, err := c.site.plan(c.masters, c.hasPolicy)
		_, protects := errors.AsType[oldData](err)
		if c.refusal == "" && (err != nil || !reflect.DeepEqual(got, c.want)) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, c.want)
		} else if c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal) || protects != c.protects) {
			t.Errorf("%s: got %+v, %v; want an error with %q", name, got, err, c.refusal)
		}
	}
}

func TestSurveyReadsTheFoldersOfDaemons(t *testing.T) {
	folder := func(file, text string) string {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	master := folder("identity", `{"format":"dfs-master","version":1,"cluster":255,"node":7,"name":"a"}`+"\n0badc0de\n")
	joined, waiting := folder("dfs.json", `{"cluster":"00000000000000ff"}`), folder("dfs.json", `{"cluster":"0000000000000000"}`)
	want := survey{Master: "00000000000000ff", Chunks: []string{"00000000000000ff"}}
	if got := surveyOf(master, []string{waiting, joined, joined, t.TempDir()}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := surveyOf(t.TempDir(), []string{folder("dfs.json", "\x00")}); !strings.Contains(got.Trouble, "damaged") {
		t.Errorf("a damaged folder: got %+v", got)
	}
}
