package main

import (
	"fmt"
	"io"
	"math"
	"slices"
)

// printPairs writes how many times as fast the first system is as each other one, with the range that has the true
// ratio in 19 of 20 runs. It compares the results of the same round. The last line is the mean over all workloads.
func printPairs(w io.Writer, systems []system) error {
	lines := [][]string{{"workload"}, append([]string{"---"}, slices.Repeat([]string{"---:"}, len(systems)-1)...)}
	names := workloads(systems)
	for _, name := range append(names, "all") {
		lines = append(lines, []string{name})
	}
	for _, s := range systems[1:] {
		lines[0] = append(lines[0], systems[0].name+" : "+s.name)
		var all []float64 // of each round
		for i, name := range names {
			logs := logRatios(systems[0], s, name)
			if all == nil {
				all = make([]float64, len(logs))
			}
			if len(logs) < 2 || len(logs) != len(all) {
				return fmt.Errorf("%s: want the same number of results for all systems and workloads, and two at least", name)
			}
			for round, l := range logs {
				all[round] += l / float64(len(names))
			}
			lines[2+i] = append(lines[2+i], ratioRange(logs))
		}
		lines[2+len(names)] = append(lines[2+len(names)], ratioRange(all))
	}
	for _, cells := range lines {
		if err := row(w, cells); err != nil {
			return err
		}
	}
	return nil
}

// logRatios returns for each round the logarithm of how many times as fast a is as b. It returns nil if one of them lacks a round.
func logRatios(a, b system, name string) (logs []float64) {
	ours, one := a.values(name)
	theirs, _ := b.values(name)
	if len(ours) != len(theirs) {
		return nil
	}
	if one.Better == "less" {
		ours, theirs = theirs, ours
	}
	for i := range ours {
		logs = append(logs, math.Log(ours[i]/theirs[i]))
	}
	return logs
}

// ratioRange describes the geometric mean of ratios, and its confidence interval of 95 %.
func ratioRange(logs []float64) string {
	n := float64(len(logs))
	var mean, squares float64
	for _, l := range logs {
		mean += l / n
	}
	for _, l := range logs {
		squares += (l - mean) * (l - mean)
	}
	half := student(len(logs)-1) * math.Sqrt(squares/(n-1)/n)
	return fmt.Sprintf("%.2f (%.2f to %.2f)", math.Exp(mean), math.Exp(mean-half), math.Exp(mean+half))
}

// student returns the quantile 0.975 of Student's t distribution, to about 1 %.
func student(freedom int) float64 {
	if few := []float64{12.71, 4.30, 3.18, 2.78, 2.57}; 0 < freedom && freedom <= len(few) {
		return few[freedom-1]
	}
	f := float64(freedom)
	return 1.96 + 2.37/f + 2.82/(f*f)
}
