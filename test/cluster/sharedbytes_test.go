package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs"
	"dfs/proto/adminpb"
)

func TestDefragmentationKeepsClonesShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		data, f, rng := content(1, 2<<20), u.file(dfs.RootIno, "image"), rand.New(rand.NewPCG(1, 2))
		u.syncs(f, data, 0)
		for range 30 {
			u.age(f, data, rng, 8)
		}
		files, want := []dfs.Ino{f.Ino()}, map[string][]byte{"image": data}
		for i := range 5 {
			name := fmt.Sprint(i)
			c.jobIs(c.startTree("/", cloneOf("/image", name)), "done")
			files, want[name] = append(files, u.find(dfs.RootIno, name)), bytes.Clone(data)
			if i > 0 { // nobody writes the first
				u.age(u.open(files[i+1], oRDWR), want[name], rng, 3)
			}
		}
		readAll := func() (places string) {
			c.briefly(t, func(reader user) {
				for name, data := range want {
					reader.reads("/"+name, data)
				}
			})
			time.Sleep(rested)
			for _, ino := range files {
				_, list := c.rowsOf(ino)
				places += fmt.Sprint(list)
			}
			return places
		}
		if first := readAll(); readAll() != first {
			t.Error("further reads move the bytes again")
		}
		if all, one := c.recordsOf(files...); all > one+one/20 {
			t.Errorf("an image of %d bytes and its clones take %d", one, all)
		}
		if n := c.extentsOf(files[1]); n > 4 {
			t.Errorf("the clone that nobody writes has %d extents", n)
		}
		c.sound()
	})
}

// One write-back puts all small writes into one record, as compaction does later with synced ones.
func TestClonesWithManyExtentsInFewRecordsAreDefragmented(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		data, f := content(1, 1<<20), u.file(dfs.RootIno, "image")
		u.syncs(f, data, 0)
		u.age(f, data, rand.New(rand.NewPCG(1, 2)), 30)
		c.jobIs(c.startTree("/", cloneOf("/image", "clone")), "done")
		clone := u.find(dfs.RootIno, "clone")
		is(u, "the clone is scattered", c.extentsOf(clone) > 30, true)
		time.Sleep(rested)
		if a, b := c.extentsOf(f.Ino()), c.extentsOf(clone); max(a, b) > 2 {
			t.Errorf("the image has %d extents, and its clone %d", a, b)
		}
		if all, one := c.recordsOf(f.Ino(), clone); all != one {
			t.Errorf("an image of %d bytes and its clone take %d", one, all)
		}
		c.briefly(t, func(reader user) { reader.reads("/clone", data) })
		c.sound()
	})
}

func TestCrumbsOfSharedBytesKeepNoFileScattered(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const step, crumb = 1000, 3
		u := user{t, "A", c.Client()}
		data, f := content(1, 40*step), u.file(dfs.RootIno, "image")
		u.syncs(f, data, 0)
		for off := 0; off < len(data); off += step {
			u.syncs(f, data[off:off+crumb], int64(off))
		}
		c.jobIs(c.startTree("/", cloneOf("/image", "clone")), "done")
		clone := u.open(u.find(dfs.RootIno, "clone"), oRDWR)
		for off := 0; off < len(data); off += step {
			u.syncs(clone, data[off+crumb:off+step], int64(off+crumb))
		}
		time.Sleep(rested)
		if a, b := c.extentsOf(f.Ino()), c.extentsOf(clone.Ino()); max(a, b) > 1 {
			t.Errorf("the image has %d extents, and its clone %d", a, b)
		}
		c.briefly(t, func(reader user) {
			reader.reads("/image", data)
			reader.reads("/clone", data)
		})
		c.sound()
	})
}

func TestConversionKeepsClonesShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		top, data := u.mkdir(dfs.RootIno, "top"), content(1, 5<<20+100)
		u.writeFile("/outside", data)
		var files []dfs.Ino
		for i := range 4 {
			c.jobIs(c.startTree("/top", cloneOf("/outside", fmt.Sprint(i))), "done")
			files = append(files, u.find(top, fmt.Sprint(i)))
		}
		c.snapshot("s")
		u.syncs(u.open(files[1], oRDWR), data[5000:6000], 5000)
		ec, _ := dfs.EC(2, 1)
		u.ok("policy", u.fs.SetPolicy(t.Context(), root, top, ec))
		c.jobIs(c.startJob("/top"), "done")
		if all, one := c.recordsOf(files...); all != one+1000 {
			t.Errorf("the clones of %d bytes take %d", one, all)
		}
		c.briefly(t, func(reader user) {
			for i := range files {
				reader.reads(fmt.Sprint("/top/", i), data)
				is(u, "the layouts", fmt.Sprint(c.layoutsOf(fmt.Sprint("/top/", i))), fmt.Sprint(map[dfs.Layout]bool{ec: true}))
			}
			reader.reads("/top/.dfs-snapshots/s/1", data)
		})
		is(u, "a file with another policy is converted", c.layoutsOf("/outside")[ec], false)
		c.sound()
	})
}

func TestNewBorderKeepsClonesShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		top, data := u.mkdir(dfs.RootIno, "top"), content(1, 2<<20)
		image := u.file(top, "image")
		u.syncs(image, data, 0)
		before := c.where("/top/image")
		u.syncs(image, data[5000:6000], 5000) // the first record has bytes now that no file of the folder has
		files := []dfs.Ino{image.Ino()}
		for i := range 4 {
			c.jobIs(c.startTree("/top", cloneOf("/top/image", fmt.Sprint(i))), "done")
			files = append(files, u.find(top, fmt.Sprint(i)))
			u.syncs(u.open(files[i+1], oRDWR), data[len(data)-100:], int64(len(data)-100))
		}
		c.setQuota(adminpb.Quota_FOLDER, uint64(top), dfs.Use{Bytes: 1 << 30})
		if all, one := c.recordsOf(files...); all > one+one/20 {
			t.Errorf("an image of %d bytes and its clones take %d", one, all)
		}
		for i := range 4 {
			path := fmt.Sprint("/top/", i)
			first := c.where(path)[0]
			is(u, "a record with foreign bytes stays", first.Chunk == before[0].Chunk && first.Record == before[0].Record, false)
			u.reads(path, data)
		}
		c.sound()
	})
}

func TestClonesAcrossABorderStayShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		top, target, data := u.mkdir(dfs.RootIno, "top"), u.mkdir(dfs.RootIno, "target"), content(1, 1<<20)
		c.ok(c.tryQuota(target))
		image := u.file(top, "image")
		u.syncs(image, data, 0)
		u.syncs(image, data[4096:8192], 4096)
		c.jobIs(c.startTree("/top", cloneOf("/top/image", "clone")), "done")
		c.jobIs(c.startTree("/target", cloneOf("/top", "tree")), "done")
		c.jobIs(c.startTree("/target", cloneOf("/top/image", "file")), "done")
		tree := u.find(target, "tree")
		all, one := c.recordsOf(image.Ino(), u.find(top, "clone"), u.find(tree, "image"), u.find(tree, "clone"), u.find(target, "file"))
		is(u, "the bytes in the records of all", all, one)
		u.reads("/target/tree/clone", data)
		c.sound()
	})
}

func TestQuotaOnACloneKeepsItsSmallFilesShared(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		dir := u.mkdir(dfs.RootIno, "a")
		for i := range 10 {
			u.save(dir, fmt.Sprint(i), content(1, 4000), false)
		}
		c.jobIs(c.startTree("/", cloneOf("/a", "b")), "done")
		c.ok(c.tryQuota(u.find(dfs.RootIno, "b")))
		a, b := c.where("/a/5")[0], c.where("/b/5")[0]
		is(u, "they share their record", a.Chunk == b.Chunk && a.Record == b.Record, true)
		c.sound()
	})
}
