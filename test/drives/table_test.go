package drives

import (
	"flag"
	"fmt"
	"regexp"
	"testing"
)

var table = flag.Bool("table", false, "print the figures of scripts/bench disks and rates")

func TestTable(t *testing.T) {
	if !*table { // one small row, so that the benchmark keeps working
		shape{servers: 3, disks: 1, policy: "copies=3", model: ssd}.run(t, func(r *rig) {
			if row := r.row(96 * mib); !regexp.MustCompile(`^( [1-9]\d* \(\d+ %\) \|){6}$`).MatchString(row) {
				t.Errorf("want six rates: %s", row)
			}
		})
		return
	}
	fmt.Println("MiB/s of one mount, and their share of what the disks allow. Each disk moves 200 MiB/s; a hard disk seeks for 8 ms.")
	fmt.Println("\n| disks | write 1 file | write 8 | read 1 | read 8 | ranges of 256 KiB | repair |\n|---|---:|---:|---:|---:|---:|---:|")
	for _, kind := range []struct {
		name string
		Model
	}{{"ssd", ssd}, {"hdd", hdd}} {
		for _, s := range []shape{
			{servers: 3, disks: 1, policy: "copies=3"}, {servers: 3, disks: 4, policy: "copies=3"},
			{servers: 9, disks: 4, policy: "copies=3"}, {servers: 9, disks: 4, policy: "ec=4+2"},
		} {
			s.model = kind.Model
			name := fmt.Sprintf("%s/%02d/%s", kind.name, s.servers*s.disks, s.policy)
			t.Run(name, func(t *testing.T) { s.run(t, func(r *rig) { fmt.Println("|", name, "|"+r.row(1024*mib)) }) })
		}
	}
}

func (r *rig) row(bytesMax int64) (cells string) {
	disks := r.servers * r.disks
	size, all := min(int64(disks)*128*mib, bytesMax), float64(disks)*float64(r.model.Rate)/mib
	cell := func(x result, most float64) { cells += fmt.Sprintf(" %.0f (%.0f %%) |", x.rate(), 100*x.rate()/most) }
	writes := all * float64(r.layout.Data()) / float64(r.layout.Width())
	one, x := r.write(1, size)
	cell(x, writes)
	eight, x := r.write(8, size/8)
	cell(x, writes)
	cell(r.read(one, size), all)
	cell(r.read(eight, size/8), all)
	cell(r.ranges(one[0], size, 2*disks, 48, step), all*float64(r.model.Transfer(step))/float64(r.model.Transfer(step)+r.model.Seek))
	cell(r.repair(), all/float64(r.layout.Data()+1))
	return cells
}
