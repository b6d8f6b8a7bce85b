package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
)

var snapshotFiles = flag.Int("snapshot.files", 10_000, "files of BenchmarkSnapshot")

// BenchmarkSnapshot measures the life of a snapshot of many files: its creation, the first changes after it, and its
// removal when it alone has the files.
func BenchmarkSnapshot(b *testing.B) {
	const perFolder, fileBytes = 1000, 1024
	c := Start(b, Options{ChunkServers: 3})
	fs, folders := c.Client(), *snapshotFiles/perFolder
	eachFile := func(fn func(folder dfs.Ino, path, name string) error) {
		var wg sync.WaitGroup
		const programs = 16
		for first := range programs {
			wg.Go(func() {
				for d := first; d < folders; d += programs {
					folder, err := fs.Stat(b.Context(), fmt.Sprint("/", d))
					for f := 0; err == nil && f < perFolder; f++ {
						err = fn(folder.Ino, fmt.Sprint("/", d, "/", f), fmt.Sprint(f))
					}
					if err != nil {
						b.Error(err)
					}
				}
			})
		}
		wg.Wait()
		c.ok(fs.Sync(b.Context()))
	}
	for d := range folders {
		_, err := fs.Mkdir(b.Context(), root, dfs.RootIno, fmt.Sprint(d), 0o755)
		c.ok(err)
	}
	data := content(1, fileBytes)
	for b.Loop() {
		eachFile(func(_ dfs.Ino, path, _ string) error { return fs.WriteFile(b.Context(), root, path, data, 0o644) })
		c.chmodTime(fs, folders, 0o600) // fills the caches
		b.ReportMetric(c.chmodTime(fs, folders, 0o640), "µs/change-before")
		var times []float64
		var numbers []uint64
		for i := range 9 {
			began := time.Now()
			numbers = append(numbers, c.snapshot(fmt.Sprint("s", i)))
			times = append(times, time.Since(began).Seconds()*1e3)
		}
		b.ReportMetric(median(times), "ms/create")
		b.ReportMetric(c.chmodTime(fs, folders, 0o660), "µs/first-change")
		b.ReportMetric(c.chmodTime(fs, folders, 0o664), "µs/second-change")
		for _, n := range numbers[1:] {
			c.removeSnapshot(n)
		}
		eachFile(func(folder dfs.Ino, _, name string) error { return fs.Unlink(b.Context(), root, folder, name) })
		for st := c.statusNow(); st.Inodes > uint64(folders)+1; st = c.statusNow() {
			time.Sleep(pollInterval)
		}
		c.reportRemoval(b, numbers[0])
	}
}

// chmodTime returns the median of the microseconds until the masters have a chmod, of files in all folders.
func (c *Cluster) chmodTime(fs *client.FS, folders int, mode uint32) float64 {
	ctx := context.Background()
	var times []float64
	for i := range 1000 {
		file, err := fs.Stat(ctx, fmt.Sprint("/", i%folders, "/", i))
		c.ok(err)
		began := time.Now()
		_, err = fs.SetAttr(ctx, root, file.Ino, client.SetAttr{Mode: &mode})
		c.ok(err)
		c.ok(fs.Sync(ctx))
		times = append(times, time.Since(began).Seconds()*1e6)
	}
	return median(times)
}

// reportRemoval removes a snapshot, and waits until the chunk servers have freed 99 % of what they store.
func (c *Cluster) reportRemoval(b *testing.B, number uint64) {
	held, began := c.storedBytes(), time.Now()
	c.removeSnapshot(number)
	b.ReportMetric(time.Since(began).Seconds()*1e3, "ms/remove")
	for c.storedBytes() > held/100 {
		if time.Sleep(time.Second); time.Since(began) > 10*time.Minute {
			b.Fatalf("%d of %d bytes are left", c.storedBytes(), held)
		}
	}
	b.ReportMetric(time.Since(began).Seconds(), "s/space-back")
	b.ReportMetric(float64(held-c.storedBytes())/(1<<20), "MiB-back")
}

// storedBytes returns the room that the files of the chunk servers take on their disks.
func (c *Cluster) storedBytes() (bytes int64) {
	for _, s := range c.chunks {
		c.ok(filepath.Walk(filepath.Join(s.dir, "chunks"), func(_ string, info os.FileInfo, err error) error {
			if err == nil && !info.IsDir() { // a file can go during the walk
				bytes += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
			return nil
		}))
	}
	return bytes
}

func (c *Cluster) statusNow() *adminpb.StatusReply {
	st, err := c.Status()
	c.ok(err)
	return st
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}
