package store

import (
	"fmt"
	"runtime"
	"testing"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
)

// The tree of the benchmarks has small files, and is the first inode of its state.
const (
	treeFolders = 1000
	treeFiles   = 100 // in each
	treeTop     = dfs.FirstIno
)

// plant makes the tree, and a snapshot of it.
func (c *cutter) plant() {
	c.boot()
	next, end := treeTop, treeTop
	create := func(dir dfs.Ino, name string, mode uint32) dfs.Ino {
		if next == end {
			r := c.apply(c.next(&meta.GrantIDs{Inodes: true})).Inodes
			end = dfs.Ino(r.To)
		}
		c.apply(c.next(&meta.Create{Parent: dir, Name: name, Ino: next, Mode: mode}))
		next++
		return next - 1
	}
	create(dfs.RootIno, "tree", dfs.TypeDir)
	for i := range treeFolders {
		dir, commit := create(treeTop, fmt.Sprint(i), dfs.TypeDir), &meta.Commit{}
		for j := range treeFiles {
			e := dfs.Extent{Len: 8, Chunk: chunk, Record: dfs.FirstRecord, RecordLen: 8}
			commit.Files = append(commit.Files, meta.FileCommit{Ino: create(dir, fmt.Sprint(j), dfs.TypeFile), Extents: []dfs.Extent{e}})
		}
		c.apply(c.next(commit))
	}
	c.apply(meta.Command{Op: &meta.PutSnapshot{Name: "s"}})
}

func (c *cutter) job(id uint64) (j *meta.TreeJob) {
	c.view(func(v meta.View) (err error) { j, err = v.TreeJob(id); return err })
	return j
}

func goOn() error { return nil }

func (c *cutter) clone() {
	id := c.apply(meta.Command{Op: &meta.StartTreeJob{Kind: meta.JobClone, Nonce: 1, Source: treeTop, Folder: dfs.RootIno, Name: "copy"}}).Token
	j := c.job(id)
	var plan query.ClonePlan
	c.view(func(v meta.View) (err error) { plan, err = query.PlanClone(v, *j, 1, goOn); return err })
	c.apply(meta.Command{Op: &meta.BeginClone{Job: id, Snapshot: 1, Total: plan.Total}})
	for c.apply(meta.Command{Op: &meta.ContinueClone{Job: id}}).More {
	}
	c.apply(meta.Command{Op: &meta.EndTreeJob{Job: id, Top: c.job(id).Top, Folder: j.Folder, Name: j.Name}})
}

func (c *cutter) remove() {
	id := c.apply(meta.Command{Op: &meta.StartTreeJob{Kind: meta.JobRemove, Nonce: 2, Folder: dfs.RootIno, Name: "tree"}}).Token
	op := &meta.Prune{Job: id}
	add := func(dir dfs.Ino, name int, ino dfs.Ino) {
		if op.Entries = append(op.Entries, meta.Entrance{Folder: dir, Name: fmt.Sprint(name), Ino: ino}); len(op.Entries) == meta.PruneMax {
			if r := c.apply(meta.Command{Op: op}); r.Copied != meta.PruneMax {
				c.b.Fatalf("%d names are removed", r.Copied)
			}
			op = &meta.Prune{Job: id}
		}
	}
	for i := range treeFolders {
		dir := treeTop + dfs.Ino(1+i*(treeFiles+1))
		for j := range treeFiles {
			add(dir, j, dir+dfs.Ino(1+j))
		}
		add(treeTop, i, dir)
	}
}

// BenchmarkCommandsOnATree reports how long the commands of a clone and of a removal hold up others, and how long a sum takes.
func BenchmarkCommandsOnATree(b *testing.B) {
	c := &cutter{b: b, s: mustOpen(b, b.TempDir())}
	defer mustClose(b, c.s)
	c.plant()
	run := func(name string, do func()) {
		b.Run(name, func(b *testing.B) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			c.b, c.took = b, nil
			began := threadTime()
			do()
			b.ReportMetric((threadTime()-began).Seconds()*1000, "all-ms")
			c.report()
		})
	}
	run("du", func() {
		c.view(func(v meta.View) error { _, err := query.UsageOf(v, dfs.Cred{}, treeTop, 0, goOn); return err })
	})
	run("clone", c.clone)
	run("remove", c.remove)
}
