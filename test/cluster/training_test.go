package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/internal/base/virtualtime"
	"dfs/proto/adminpb"
)

// This file counts what data loaders, and programs that walk trees, cost the leader and the chunk servers.

const sampleBytes = 2 * dfs.PageBytes

// dataSet makes files in folders below /set, by a client that is gone afterwards. It returns the folders.
func (c *Cluster) dataSet(t *testing.T, folders, files int) (dirs []dfs.Ino) {
	u := user{t, "maker", c.Client()}
	set := u.mkdir(dfs.RootIno, "set")
	for d := range folders {
		dirs = append(dirs, u.mkdir(set, fmt.Sprint(d)))
		for i := d; i < files; i += folders {
			u.save(dirs[d], fmt.Sprint(i), numbered(i, 0, sampleBytes), false)
		}
	}
	u.ok("close", u.fs.Close())
	return dirs
}

// epoch reads some files of a data set in a random order. It returns the calls to the leader for each, and how many
// times it has fetched their bytes.
func (u user) epoch(dirs []dfs.Ino, files, some int, seed uint64) (calls, bytes float64) {
	before := u.fs.Stats()
	for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(files)[:some] {
		u.contents(u.find(dirs[i%len(dirs)], fmt.Sprint(i)), numbered(i, 0, sampleBytes))
	}
	time.Sleep(100 * time.Millisecond) // a prefetch in the background counts for the epoch that has begun it
	after := u.fs.Stats()
	calls, bytes = float64(after.Asked-before.Asked)/float64(some), float64(after.FetchedBytes-before.FetchedBytes)/float64(some*sampleBytes)
	u.t.Logf("%s: %.2f calls to the leader for each file, %.2f times the bytes", u.name, calls, bytes)
	return calls, bytes
}

func TestShuffledFilesTakeOneCallEach(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const files = 8000
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		dirs := c.dataSet(t, 40, files)
		u, _ := c.frugal(t, "room for an eighth")
		u.epoch(dirs, files, 300, 1)
		if calls, bytes := u.epoch(dirs, files, 1000, 2); calls > 1.1 || bytes > 1.1 {
			t.Error("want 1.1 at most of both")
		}
		u = user{t, "room for all", c.Client()}
		if calls, bytes := u.epoch(dirs, files, 1000, 3); calls > 0.25 || bytes > 1.1*files/1000 {
			t.Error("want a few calls for each folder, whose list brings the extents, and each file fetched once")
		}
		if calls, _ := u.epoch(dirs, files, 1000, 3); calls > 0 {
			t.Error("want no call for cached files")
		}
	})
}

func TestRandomPagesAreFetchedAlone(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const pages, reads = 8 << 10, 500
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		data, got := content(1, pages*dfs.PageBytes), make([]byte, dfs.PageBytes)
		a.save(dfs.RootIno, "f", data, true)
		f := b.open(b.find(dfs.RootIno, "f"), oRead)
		for _, i := range rand.New(rand.NewPCG(1, 0)).Perm(pages / 2)[:reads] { // two in a row would begin a stream
			off := 2 * i * len(got)
			_, err := f.Read(t.Context(), got, int64(off))
			b.ok("read", err)
			b.same(got, data[off:][:len(got)])
		}
		times := float64(b.fs.Stats().FetchedBytes) / float64(reads*len(got))
		if t.Logf("%.2f times the bytes", times); times > 1.1 {
			t.Error("want 1.1 at most")
		}
	})
}

func TestSnapshotIsCachedUntilItLosesFiles(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const files = 100
		c := Start(t, Options{ChunkServers: 3, Mem: true})
		c.dataSet(t, 1, files)
		u := user{t, "reader", c.Client()}
		number := c.folderSnapshot(u.find(dfs.RootIno, "set"), "s")
		top, err := u.fs.InSnapshot(t.Context(), "s", "/set/0")
		u.ok("find the snapshot", err)
		u.fs.ServeOnly(top.Ino)
		for left := files; left > files-2; left-- { // the second time under another leader
			time.Sleep(3 * time.Second)
			first, _ := u.epoch([]dfs.Ino{top.Ino}, left, left, 1)
			time.Sleep(10 * time.Second)
			if second, _ := u.epoch([]dfs.Ino{top.Ino}, left, left, 2); first > 1.1 || second > 0 {
				t.Error("want 1.1 calls at most, and then none")
			}
			name := fmt.Sprint(left - 1)
			ino := u.find(top.Ino, name)
			c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
				return errorOf(admin.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/set/0/" + name)}}))
			}))
			u.missing(top.Ino, name)
			u.want("stat of a purged file", errorOf(u.fs.GetAttr(t.Context(), ino)), dfs.ESTALE)
			if left == files {
				c.Kill(c.Leader())
				c.Leader()
			}
		}
		ino := u.find(top.Ino, "0")
		before := u.fs.Stats().Asked
		u.want("the ACL of the root", errorOf(u.fs.GetXattr(t.Context(), root, top.Ino, dfs.XattrAccessACL)), dfs.ENODATA)
		is(u, "calls for it", u.fs.Stats().Asked, before)
		is(u, "the file is cached", u.fs.InLeasedSnapshot(ino), true)
		c.removeSnapshot(number)
		u.want("stat in a removed snapshot", errorOf(u.fs.GetAttr(t.Context(), ino)), dfs.ESTALE)
	})
}

func TestRemovalOfATreeWaitsForNoCommit(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const folders = 100
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		c.dataSet(t, folders, 3*folders)
		u, _ := c.away(t, "rm")
		time.Sleep(2 * time.Second)
		set := u.find(dfs.RootIno, "set")
		for name, dir := range u.list(set) {
			u.list(dir.Ino) // rm first looks whether the folder is empty
			for file := range u.list(dir.Ino) {
				u.unlink(dir.Ino, file)
			}
			u.rmdir(set, name)
		}
		st := u.fs.Stats()
		if t.Logf("%d waits and %d calls for %d folders", st.CommitWaits, st.Asked, folders); st.CommitWaits > folders/10 || st.Asked > folders*11/10 {
			t.Error("want 0.1 waits and 1.1 calls for each")
		}
	})
}

func TestListingShowsChangesThatAreQueuedElsewhere(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		u, other := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		a, b := u.mkdir(dfs.RootIno, "a"), u.mkdir(dfs.RootIno, "b")
		u.link(u.create(a, "f"), b, "g")
		u.ok("sync", u.fs.Sync(t.Context()))
		u.unlink(a, "f")
		is(u, "links", u.list(b)["g"].Attr.Nlink, 1)

		sub := other.mkdir(a, "sub")
		for _, mover := range []user{u, other} {
			u.list(sub)
			mover.rename(a, "sub", b, "sub", 0)
			list, err := u.fs.ReadDir(t.Context(), root, sub, 0, 1, false)
			u.ok("list", err)
			is(u, "the parent", list.Parent, b)
			a, b = b, a
		}
	})
}

func TestHandOverAmongManyRecallsFew(t *testing.T) {
	t.Parallel()
	recalls, calls := map[int]float64{}, map[int]float64{}
	for _, mounts := range []int{2, 8} {
		virtualtime.Test(t, func(t *testing.T) {
			const files = 192
			c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
			dir := c.dataSet(t, 1, 1)[0]
			users := make([]user, mounts)
			for i := range users {
				users[i], _ = c.awayBy(t, 500*time.Microsecond, fmt.Sprint(i))
			}
			var wg sync.WaitGroup
			for i, u := range users {
				wg.Go(func() {
					for n := i; n < files; n += mounts {
						attr, there := u.walk(dir, fmt.Sprint(n))
						for ; !there; attr, there = u.walk(dir, fmt.Sprint(n)) {
							time.Sleep(time.Millisecond)
						}
						u.contents(attr.Ino, numbered(n, 0, sampleBytes))
						u.save(dir, "new", numbered(n+1, 0, sampleBytes), false)
						u.rename(dir, "new", dir, fmt.Sprint(n+1), 0)
					}
				})
			}
			began := time.Now()
			wg.Wait()
			for _, u := range users {
				recalls[mounts] += float64(u.fs.Stats().Recalls) / files
				calls[mounts] += float64(u.fs.Stats().Asked) / files
			}
			t.Logf("%d mounts: %.1f recalls, %.1f calls and %v for each file", mounts, recalls[mounts], calls[mounts], time.Since(began)/files)
		})
	}
	if recalls[8] > 1.5*recalls[2] || calls[8] > 2*calls[2] {
		t.Error("want 1.5 times the recalls at most, and twice the calls")
	}
}

func TestSlowlyWrittenFilesTakeFewRoundTrips(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const files, trip = 200, 6 * time.Millisecond
		c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
		maker := user{t, "maker", c.Client()}
		for i := range files {
			maker.save(dfs.RootIno, fmt.Sprint(i), numbered(i, 0, 1000), i%2 == 1)
		}
		u, _ := c.awayBy(t, trip/2, "reader")
		list, began := u.list(dfs.RootIno), time.Now()
		for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(files) {
			u.contents(list[fmt.Sprint(i)].Attr.Ino, numbered(i, 0, 1000))
		}
		trips := float64(time.Since(began)) / float64(trip) / files
		if t.Logf("%.2f round trips for each file", trips); trips > 0.2 {
			t.Error("want 0.2 at most; one for each record would be 0.5")
		}
	})
}
