package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMedianOfEvenNumberIsTheMeanOfTheMiddle(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{{[]float64{3}, 3}, {[]float64{9, 1, 2}, 2}, {[]float64{4, 1, 2, 9}, 3}} {
		if got := median(c.values); got != c.want {
			t.Errorf("median(%v) = %v, want %v", c.values, got, c.want)
		}
	}
}

func TestTableShowsHowManyTimesAsFastTheFirstIs(t *testing.T) {
	report := func(create, clone float64) *report {
		return &report{Results: []result{
			{Name: "create-1", Unit: "file", Value: create, Better: "more"},
			{Name: "git-clone", Unit: "s", Value: clone, Better: "less"},
		}}
	}
	systems := addRound(nil, "dfs", report(900, 2))
	systems = addRound(systems, "dfs", report(1100, 2))
	systems = addRound(systems, "peer", report(500, 3))
	systems = addRound(systems, "broken", &allFailed)
	var out strings.Builder
	if err := printTable(&out, systems); err != nil {
		t.Fatal(err)
	}
	want := `| workload | unit | dfs | peer | broken | dfs : peer | dfs : broken | noise |
| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |
| create-1 | file/s | 1000 | 500 | failed | 2.00 |  | ±10% |
| git-clone | s | 2.00 | 3.00 | failed | 1.50 |  | ±0% |
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

func TestPairsCancelWhatTheRoundsHaveInCommon(t *testing.T) {
	var systems []system
	for i, machine := range []float64{1, 5, 2, 9} {
		noise := []float64{1.1, 1 / 1.1}[i%2]
		for _, s := range []struct {
			name          string
			create, clone float64
		}{{"dfs", 2, 1}, {"peer", 1, 2 * noise}} {
			systems = addRound(systems, s.name, &report{Results: []result{
				{Name: "create-1", Value: s.create * machine, Better: "more"},
				{Name: "git-clone", Value: s.clone / machine, Better: "less"},
			}})
		}
	}
	var out strings.Builder
	if err := printPairs(&out, systems); err != nil {
		t.Fatal(err)
	}
	want := `| workload | dfs : peer |
| --- | ---: |
| create-1 | 2.00 (2.00 to 2.00) |
| git-clone | 2.00 (1.68 to 2.38) |
| all | 2.00 (1.83 to 2.18) |
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	if err := printPairs(&out, addRound(systems, "broken", &allFailed)); err == nil {
		t.Error("a system without results has a ratio")
	}
}

var allFailed = report{Results: []result{{Name: "create-1", Unit: "file", Error: "EIO"}}}

func TestRunReportsWhatIsSelectedAndLeavesNothing(t *testing.T) {
	folder := t.TempDir()
	selected, err := selection([]string{"rename-1", "sync"}, false)
	if err != nil {
		t.Fatal(err)
	}
	// rename-1 needs the cold steps before it, which need root.
	if os.Geteuid() != 0 {
		delete(selected, "rename-1")
	}
	r, err := run(t.Context(), folder, selected, options{quick: true, progress: t.Output()})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.failure(); err != nil {
		t.Fatal(err)
	}
	if len(r.Results) != len(selected) {
		t.Errorf("results %+v for the selection %v", r.Results, selected)
	}
	for _, res := range r.Results {
		if !selected[res.Name] || res.Value <= 0 {
			t.Errorf("result %+v", res)
		}
	}
	left, err := os.ReadDir(folder)
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	file := filepath.Join(t.TempDir(), "out.json")
	if err := r.save(file); err != nil {
		t.Fatal(err)
	}
	if again, err := load(file); err != nil || len(again.Results) != len(r.Results) {
		t.Errorf("load: %v, %v", again, err)
	}
}

func TestCommandRunsBeforeEachWorkload(t *testing.T) {
	folder, calls := t.TempDir(), filepath.Join(t.TempDir(), "calls")
	t.Setenv("CALLS", calls)
	selected := map[string]bool{"own-folder-create": true, "one-folder-create": true}
	// The command succeeds only once, so the second workload must have no figure.
	o := options{quick: true, others: []string{folder}, before: `mkdir "$CALLS"`, progress: t.Output()}
	r, err := run(t.Context(), folder, selected, o)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Results) != 2 || r.Results[0].Error != "" || !strings.HasPrefix(r.Results[1].Error, "--before: ") {
		t.Errorf("results %+v", r.Results)
	}
}

func TestUnknownWorkloadIsRefused(t *testing.T) {
	if _, err := selection([]string{"nonsense"}, false); err == nil {
		t.Error("no error")
	}
}

func TestSharedWorkloadsHaveFiguresOnlyForOneFileSystem(t *testing.T) {
	folder := t.TempDir()
	selected, err := selection(nil, true)
	if err != nil {
		t.Fatal(err)
	}
	r, err := run(t.Context(), folder, selected, options{quick: true, others: []string{folder}, progress: t.Output()})
	if err != nil || r.failure() != nil || len(r.Results) != len(selected) {
		t.Fatalf("%+v, %v", r, err)
	}
	// Two folders are two file systems: each lacks what the other peer writes.
	for name, x := range map[string][2]program{
		"records": {writeRecords, readRecords}, "lines": {appendLines, readLines}, "files": {makeFiles(false), readFiles(false)},
	} {
		p := peer{options{quick: true}, t.TempDir(), 1, 2}
		if _, err := x[0](t.Context(), p); err != nil {
			t.Fatal(err)
		}
		if _, err := x[1](t.Context(), p); err == nil {
			t.Errorf("lost %s are not noticed", name)
		}
	}
}

func TestCountsAreSummedUpForEachUnitOfWork(t *testing.T) {
	before := parseCounts("dfs_fuse_request_seconds_count{op=\"read\"} 10\n")
	after := parseCounts("# HELP\ndfs_fuse_request_seconds_count{op=\"read\"} 20\ndfs_fuse_request_seconds_count{op=\"open\"} 30\ndfs_client_sent_bytes_total 1e+06\n")
	var out strings.Builder
	err := printCounts(&out, system{"dfs", []*report{{Results: []result{{Name: "untar", Unit: "file", Counts: after.since(before, 10)}}}}})
	if want := "| untar | file | 4.00 |  |  |  |  | 100 |  |\n"; err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("%v, %s\nwant %s", err, out.String(), want)
	}
}

func TestProbeFindsAMountThatMissesChanges(t *testing.T) {
	folder := t.TempDir()
	for other, want := range map[string]string{folder: "yes", t.TempDir(): "no (it missed 20 of 20 writes, and 20 after the close)"} {
		if got, err := probeSecondMount(folder, other); got != want {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
}
