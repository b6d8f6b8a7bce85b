package cluster

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/meta"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
	"dfs/proto/volumepb"
)

var (
	volumeFiles  = flag.Int("volume.files", 100_000, "files of the volume that BenchmarkVolumes clones and removes")
	volumeBeside = flag.Int("volume.beside", 1_000_000, "files beside which BenchmarkVolumes makes new volumes")
)

// BenchmarkVolumes measures what the masters do for volumes. Run it with -benchtime 1x.
func BenchmarkVolumes(b *testing.B) {
	c := Start(b, Options{ChunkServers: 3, Security: metaserver.SecurityRequired})
	k, ctx := c.controller("/k8s"), b.Context()
	timed := func(unit string, times int, fn func(i int)) {
		began := time.Now()
		for i := range times {
			fn(i)
		}
		b.ReportMetric(time.Since(began).Seconds()*1000/float64(times), unit)
	}
	written := func() (bytes uint64) {
		c.Eventually("rows that rest", func() error {
			return errorOf(c.Master(c.Leader()).Inspect(func(v meta.View) error {
				chunks, err := v.Chunks(0, 1<<20)
				bytes = 0
				for _, x := range chunks {
					bytes += uint64(x.Committed)
				}
				return err
			}))
		})
		return bytes
	}
	timed("ms/create-in-empty", 20, func(i int) { k.plain(fmt.Sprint("early-", i)) })

	source := k.plain("source")
	c.ok(errorOf(k.Admit(ctx, &volumepb.AdmitRequest{Volume: source, Node: "a"})))
	fs, err := k.dial(source, "a", nil)
	c.ok(err)
	var dir dfs.Attr
	for i := range *volumeFiles {
		if i%100 == 0 {
			dir, err = fs.Mkdir(ctx, root, fs.Root(), fmt.Sprint(i), 0o755)
			c.ok(err)
		}
		f, _, err := fs.Create(ctx, root, dir.Ino, fmt.Sprint(i), 0o644, oRDWR|oExcl)
		c.ok(err)
		c.ok(errorOf(f.Write(ctx, content(uint64(i), 1024), 0)))
		f.Release()
	}
	c.ok(fs.Close())

	clone := func(i int) string {
		return k.create(&volumepb.CreateVolumeRequest{Name: fmt.Sprint("clone-", i), Bytes: 1 << 30, SourceVolume: source}).Id
	}
	before, first := written(), ""
	timed("ms/clone", 1, func(int) { first = clone(0) })
	b.ReportMetric(float64(written())-float64(before), "bytes-written/clone")
	for i := 2; i**volumeFiles < *volumeBeside; i++ {
		clone(i)
	}
	timed("ms/create-beside-many", 20, func(i int) { k.plain(fmt.Sprint("late-", i)) })
	timed("ms/delete-call", 1, func(int) { k.delete(first) })
	timed("ms/delete-job", 1, func(int) {
		for slices.ContainsFunc(c.jobs(), func(j *adminpb.Job) bool { return j.Kind == "remove" && j.State != "done" }) {
			time.Sleep(pollInterval)
		}
	})
}
