package cluster

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/proto/adminpb"
)

var benchAreas = flag.Int("snapshot.areas", 100, "areas of BenchmarkManyAreas")

// BenchmarkManyAreas gives each area ten snapshots, and writes its file anew after each. Then a new leader serves them.
func BenchmarkManyAreas(b *testing.B) {
	const snapshots, callers = 10, 16
	c := Start(b, Options{ChunkServers: 3})
	fs, folders := c.Client(), make([]dfs.Ino, *benchAreas)
	eachArea := func(fn func(area int) error) (msEach float64) {
		var wg sync.WaitGroup
		began := time.Now()
		for first := range callers {
			wg.Go(func() {
				for area := first; area < len(folders) && !b.Failed(); area += callers {
					if err := fn(area); err != nil {
						b.Errorf("area %d: %v", area, err)
					}
				}
			})
		}
		if wg.Wait(); b.Failed() {
			b.FailNow()
		}
		return time.Since(began).Seconds() * 1e3 / float64(len(folders))
	}
	eachArea(func(area int) error {
		folder, err := fs.Mkdir(b.Context(), root, dfs.RootIno, fmt.Sprint(area), 0o755)
		folders[area] = folder.Ino
		return err
	})
	for round := range snapshots {
		took := eachArea(func(area int) error {
			return c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
				_, err := a.CreateFolderSnapshot(ctx, &adminpb.CreateFolderSnapshotRequest{
					Folder: uint64(folders[area]), KnownAs: fmt.Append(nil, area), Snapshot: &adminpb.CreateSnapshotRequest{Name: fmt.Sprint("s", round), Nonce: 1},
				})
				return err
			})
		})
		if unit := map[int]string{0: "ms/first-create", snapshots - 1: "ms/tenth-create"}[round]; unit != "" {
			b.ReportMetric(took, unit)
		}
		eachArea(func(area int) error {
			return fs.WriteFile(b.Context(), root, fmt.Sprint("/", area, "/f"), fmt.Append(nil, area, round), 0o644)
		})
	}
	c.replaceLeader()
	b.ReportMetric(eachArea(func(area int) error {
		round := area % (snapshots - 1)
		got, err := fs.ReadFile(b.Context(), root, fmt.Sprint("/", area, "/", dfs.SnapshotsLongName, "/s", round+1, "/f"))
		if want := fmt.Sprint(area, round); err == nil && string(got) != want {
			err = fmt.Errorf("it has %q, want %q", got, want)
		}
		return err
	}), "ms/read")
	for unit, fn := range map[string]func(){"ms/status": func() { c.statusNow() }, "ms/usage": func() { c.history() }, "ms/check": c.sound} {
		began := time.Now()
		fn()
		b.ReportMetric(time.Since(began).Seconds()*1e3, unit)
	}
}
