package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// counted is the metrics of dfs mounts that stand beside a rate. A busy machine hardly changes them.
var counted = []struct {
	name, metric string
	factor       float64
}{
	{"requests", "dfs_fuse_request_seconds_count", 1},
	{"leader-calls", "dfs_client_leader_reads_total", 1},
	{"commit-waits", "dfs_client_commit_waits_total", 1},
	{"recalls", "dfs_client_recalls_total", 1},
	{"kB-fetched", "dfs_client_fetched_bytes_total", 1e-3},
	{"kB-sent", "dfs_client_sent_bytes_total", 1e-3},
	{"cpu-ms", "process_cpu_seconds_total", 1e3},
}

// counts has values by the names of counted.
type counts map[string]float64

// readCounts runs the command of --metrics, if there is one.
func readCounts(ctx context.Context, command string) (counts, error) {
	if command == "" {
		return nil, nil
	}
	text, err := output(ctx, "", "sh", "-c", command)
	return parseCounts(text), err
}

// parseCounts sums up metrics in the text format of Prometheus, over all labels and mounts.
func parseCounts(text string) counts {
	sums := counts{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, _, _ = strings.Cut(name, "{")
		for _, c := range counted {
			if v, err := strconv.ParseFloat(value, 64); err == nil && name == c.metric {
				sums[c.name] += v * c.factor
			}
		}
	}
	return sums
}

// since returns the growth for each unit of work.
func (c counts) since(before counts, work float64) counts {
	for name := range c {
		c[name] = (c[name] - before[name]) / max(work, 1e-9)
	}
	return c
}

// printCounts writes the medians of a system's counts, if it has some.
func printCounts(w io.Writer, s system) error {
	head := []string{s.name, "for each"}
	for _, c := range counted {
		head = append(head, c.name)
	}
	var lines [][]string
	for _, name := range workloads([]system{s}) {
		results := slices.DeleteFunc(s.results(name), func(r result) bool { return len(r.Counts) == 0 })
		if len(results) == 0 {
			continue
		}
		cells := []string{name, results[0].Unit}
		if results[0].Unit == "s" {
			cells[1] = "run"
		}
		for _, c := range counted {
			var values []float64
			for _, r := range results {
				if v, has := r.Counts[c.name]; has {
					values = append(values, v)
				}
			}
			if cells = append(cells, ""); len(values) > 0 {
				cells[len(cells)-1] = number(median(values))
			}
		}
		lines = append(lines, cells)
	}
	if len(lines) == 0 {
		return nil
	}
	_, err := fmt.Fprintln(w)
	for _, cells := range append([][]string{head, append([]string{"---", "---"}, slices.Repeat([]string{"---:"}, len(counted))...)}, lines...) {
		err = cmp.Or(err, row(w, cells))
	}
	return err
}
