package drives

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/meta"
	"dfs/meta/row"
)

func (r *rig) atLeast(what string, got, want float64) {
	r.t.Helper()
	if r.t.Logf("%s: %.2f", what, got); got < want {
		r.t.Errorf("want %v at least", want)
	}
}

func (r *rig) atMost(what string, got, want float64) {
	r.t.Helper()
	if r.t.Logf("%s: %.2f", what, got); got > want {
		r.t.Errorf("want %v at most", want)
	}
}

// These files are short, so the start of each stream weighs more than in the table.
func TestOneMountUsesManyDisks(t *testing.T) {
	shape{model: ssd, servers: 9, disks: 4, policy: "copies=3"}.run(t, func(r *rig) {
		one, x := r.write(1, 256*mib)
		r.atLeast("MiB/s to one file", x.rate(), 700)
		eight, x := r.write(8, 48*mib)
		r.atLeast("MiB/s to eight files", x.rate(), 1000)
		r.atMost("records for a MiB", float64(x.Append.Records)/(x.bytes/mib), 1.25)
		r.atLeast("MiB/s from one file", r.read(one, 256*mib).rate(), 700)
		x = r.read(eight, 48*mib)
		r.atLeast("MiB/s from eight files", x.rate(), 1400)
		r.atMost("bytes from the disks for a byte", x.diskBytes/x.bytes, 1.12) // up to a tenth of the reads may ask a second server
		r.atMost("disk reads for a MiB", x.diskReads/(x.bytes/mib), 1.3)
		x = r.read(one, 64*mib)
		r.atMost("bytes fetched for a byte, by a program that stops early", float64(x.FetchedBytes)/x.bytes, 1.45)
	})
}

func TestStreamsInOneChunkTakeTurns(t *testing.T) {
	shape{model: Model{Rate: 50 * mib}, servers: 1, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
		const files, each = 4, 40
		inos, _ := r.write(files, each*mib)
		r.read(inos, each*mib)
		r.atMost("rows for a MiB", r.extentRows()/(files*each), 0.6)
	})
}

// Downloads, say, are slower than the disk, so their records never queue.
func TestSlowStreamsHaveChunksOfTheirOwnUntilTheDiskIsBusy(t *testing.T) {
	shape{model: hdd, servers: 1, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
		const first, slow, all = 10, 20, 60 // MiB of each file
		r.measure(1, 0, func(fs *client.FS, _ int) {
			var files [8]*client.File
			for i := range files {
				files[i], _ = r.create(fs, fmt.Sprint(i))
				defer files[i].Release()
			}
			write := func(from, to int64, pause time.Duration) (rows, rate float64) {
				before, began, size := r.extentRows(), time.Now(), float64(len(files))*float64(to-from)
				for at := from; at < to; at++ {
					for _, f := range files {
						r.fill(f, 0, at*mib, (at+1)*mib)
						time.Sleep(pause)
					}
				}
				r.ok(fs.Sync(r.t.Context()))
				return (r.extentRows() - before) / size, size / time.Since(began).Seconds()
			}
			write(0, first, 100*time.Millisecond)
			rows, _ := write(first, slow, 100*time.Millisecond)
			r.atMost("rows for a MiB", rows, 0.1)
			_, rate := write(slow, all, 0)
			r.atLeast("MiB/s at full speed", rate, 105)
		})
	})
}

func (r *rig) extentRows() (rows float64) {
	_, err := r.Master(r.Leader()).Inspect(func(v meta.View) error {
		return v.Rows.Scan(row.Key0(row.KindExtent), row.Key0(row.KindExtent+1), func(_, _ []byte) (bool, error) { rows++; return true, nil })
	})
	r.ok(err)
	return rows
}

func TestLargeServersGetSeveralConnections(t *testing.T) {
	shape{model: ssd, servers: 3, disks: 12, policy: "copies=3"}.run(t, func(r *rig) {
		_, x := r.write(1, 128*mib)
		r.atLeast("connections", float64(x.Append.Links), 8) // one to each server, and one for its chains, would be 6
	})
}

func TestReadAheadDoesNotGrowWhileNoReadWaits(t *testing.T) {
	shape{model: Model{Rate: 500 * mib}, servers: 3, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
		const read = 96 * mib
		inos, _ := r.write(1, 128*mib)
		x := r.measure(1, read, func(fs *client.FS, _ int) {
			r.visit(fs, inos[0], read/step, step, func(i int64) int64 {
				time.Sleep(600 * time.Microsecond) // the program is a little slower than a disk
				return i * step
			})
		})
		r.atLeast("MiB/s", x.rate(), 360)
		r.atMost("MiB ahead of the program", float64(x.FetchedBytes-read)/mib, 9)
	})
}

func TestReadAheadOfManyFilesFitsTheCache(t *testing.T) {
	shape{model: Model{Rate: 100_000 * mib}, servers: 3, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
		inos, _ := r.write(32, 12*mib)
		x := r.read(inos, 12*mib)
		r.atMost("bytes fetched for a byte", float64(x.FetchedBytes)/x.bytes, 1.1)
	})
}

func TestShortRunsFetchLittleMoreThanTheirBytes(t *testing.T) {
	shape{model: ssd, servers: 3, disks: 1, policy: "copies=1"}.run(t, func(r *rig) {
		const runs, steps, apart = 60, 3, 3 * mib
		inos, _ := r.write(1, runs*apart)
		random := func(i int64) int64 { return i/steps*17%runs*apart + i%steps*step }
		for what, program := range map[string]func(*client.FS, int){
			"at random": func(fs *client.FS, _ int) { r.visit(fs, inos[0], runs*steps, step, random) },
			"in strides": func(fs *client.FS, _ int) {
				r.visit(fs, inos[0], runs*steps, step, func(i int64) int64 { return i/steps*6*step + i%steps*step })
			},
			"each after an open": func(fs *client.FS, _ int) {
				for run := range int64(runs) {
					r.visit(fs, inos[0], steps, step, func(i int64) int64 { return random(run*steps + i) })
				}
			},
		} {
			x := r.measure(1, runs*steps*step, program)
			r.atMost("bytes fetched for a byte, "+what, float64(x.FetchedBytes)/x.bytes, 1.3)
		}
	})
}

func TestColdRecordOfFragmentsTakesOneSeek(t *testing.T) {
	shape{model: hdd, servers: 6, disks: 1, policy: "ec=4+2"}.run(t, func(r *rig) {
		inos, _ := r.write(1, 8*mib)
		x := r.ranges(inos[0], 8*mib, 1, 8, mib)
		r.atMost("its time : that of a copy", x.took.Seconds()/8/(hdd.Seek+hdd.Transfer(mib)).Seconds(), 1.1)
	})
}

func TestFastServerMakesNoOtherSlow(t *testing.T) {
	busy := Model{Rate: 2 * mib, Seek: time.Millisecond}
	shape{model: busy, servers: 6, disks: 1, fast: 3, policy: "ec=4+2"}.run(t, func(r *rig) {
		inos, _ := r.write(1, 40*mib)
		x := r.ranges(inos[0], 40*mib, 1, 150, 64<<10)
		r.atMost("bytes fetched for a byte", float64(x.FetchedBytes)/x.bytes, 1.1)
	})
}
