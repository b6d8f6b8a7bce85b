package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/base/virtualtime"
)

// timed is slowly for a test that holds a duration to a close bound. It runs alone and on one processor. With two, a busy
// machine cuts a message into more writes, and a Wire delays each: an fsync then takes 3.2 round trips instead of 2.6.
func timed(t *testing.T, o Options, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	o.ChunkServers, o.Mem = 3, true
	virtualtime.Test(t, func(t *testing.T) { f(t, Start(t, o)) })
}

// trips returns the round trips that each of n things has taken since a time.
func trips(t *testing.T, began time.Time, lag time.Duration, n int) float64 {
	t.Helper()
	each := float64(time.Since(began)) / float64(lag) / float64(n)
	t.Logf("%.2f round trips for each", each)
	return each
}

// walk looks a name up as a kernel does: it needs the folder's permissions first.
func (u user) walk(dir dfs.Ino, name string) (attr dfs.Attr, there bool) {
	u.t.Helper()
	u.attr(dir)
	attr, err := u.fs.Lookup(u.t.Context(), root, dir, name)
	if !errors.Is(err, dfs.ENOENT) {
		u.ok("lookup of "+name, err)
	}
	return attr, err == nil
}

// save makes a file as a kernel does.
func (u user) save(dir dfs.Ino, name string, data []byte, synced bool) {
	u.t.Helper()
	if _, there := u.walk(dir, name); there {
		u.t.Errorf("%s: %s is there before it is made", u.name, name)
	}
	f := u.file(dir, name)
	u.write(f, data, 0)
	if synced {
		u.ok("fsync", f.Fsync(u.t.Context(), false))
	}
	u.ok("flush", f.Flush(u.t.Context()))
	f.Release()
}

func TestFileIsHandedOverInFewRoundTrips(t *testing.T) {
	for lag, most := range map[time.Duration]float64{timesLag: 7, 50 * time.Millisecond: 9} {
		t.Run(lag.String(), func(t *testing.T) { handOver(t, lag, most) })
	}
}

func handOver(t *testing.T, lag time.Duration, most float64) {
	t.Helper()
	timed(t, Options{Lag: timesLag, SessionTTL: 3 * time.Second}, func(t *testing.T, c *Cluster) {
		const files = 200
		a, _ := c.awayBy(t, lag, "A")
		b, _ := c.awayBy(t, lag, "B")
		dir := a.mkdir(dfs.RootIno, "dir")
		a.save(dir, "0", content(0, 3000), true)
		began := time.Now()
		var wg sync.WaitGroup
		for first, u := range []user{b, a} {
			wg.Go(func() {
				for n := first; n < files && !t.Failed(); n += 2 {
					attr, there := u.walk(dir, fmt.Sprint(n))
					for ; !there && !t.Failed(); attr, there = u.walk(dir, fmt.Sprint(n)) {
						time.Sleep(timesLag / 4)
						u.walk(dfs.RootIno, "dir") // a kernel that has not kept the folder's name
					}
					u.contents(attr.Ino, content(uint64(n), 3000))
					u.save(dir, "new", content(uint64(n+1), 3000), false)
					u.walk(dir, fmt.Sprint(n+1))
					u.rename(dir, "new", dir, fmt.Sprint(n+1), 0)
				}
			})
		}
		wg.Wait()
		if each := trips(t, began, lag, files); each > most {
			t.Errorf("%.1f round trips for each file", each)
		}
	})
}

func TestMakersInOneFolderAskOnceForEachTurn(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		const files = 2000
		began := time.Now()
		a, dir := together(t, c, files, func(u user, dir dfs.Ino) func(int) {
			return func(i int) { u.save(dir, fmt.Sprint(u.name, i), nil, false) }
		})
		if asked := a.fs.Stats().Asked; asked > files/10 {
			t.Errorf("%d questions for %d files, in %v", asked, files, time.Since(began))
		}
		is(a, "number of names", len(a.list(dir)), 2*files+1)
	})
}

// A client keeps the names of a folder over the end of its lease. It must not keep one that another client has changed.
func TestKeptNamesFollowTheChangesOfAnotherClient(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		const names = 40
		a, _ := c.away(t, "A")
		b, _ := c.away(t, "B")
		dir, other := a.mkdir(dfs.RootIno, "dir"), a.mkdir(dfs.RootIno, "other")
		r := rand.New(rand.NewPCG(1, 2))
		var want [names]dfs.Ino
		asked := uint64(0)
		for range 60 {
			for range 1 + r.IntN(8) {
				i, j := r.IntN(names), r.IntN(names)
				switch from, to := fmt.Sprint(i), fmt.Sprint(j); {
				case want[i] == 0 && r.IntN(2) == 0:
					want[i] = a.create(dir, from)
				case want[i] == 0:
					want[i] = a.create(other, "moved")
					a.rename(other, "moved", dir, from, 0)
				case i == j || r.IntN(2) == 0:
					a.unlink(dir, from)
					want[i] = 0
				case want[j] != 0 && r.IntN(2) == 0:
					a.rename(dir, from, dir, to, dfs.RenameExchange)
					want[i], want[j] = want[j], want[i]
				default:
					a.rename(dir, from, dir, to, 0)
					want[i], want[j] = 0, want[i]
				}
			}
			for i, ino := range want {
				before := b.fs.Stats().Asked
				attr, _ := b.walk(dir, fmt.Sprint(i))
				is(b, fmt.Sprint("inode of ", i), attr.Ino, ino)
				if i > 0 && ino == 0 {
					asked += b.fs.Stats().Asked - before
				}
			}
			a, b = b, a
		}
		if asked > 100 { // of some 1,000 lookups
			t.Errorf("%d questions about absent names", asked)
		}
	})
}

func TestFilesThatAreClosedTogetherShareRecords(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const files = 500
		a := user{t, "A", Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true}).Client()}
		a.alone(dfs.RootIno)
		for i := range files {
			a.save(dfs.RootIno, fmt.Sprint(i), content(uint64(i), 3000), false)
			time.Sleep(200 * time.Microsecond)
		}
		time.Sleep(time.Second / 10)
		if st := a.fs.Stats().Append; st.Pieces != files || st.Records > files/20 {
			t.Errorf("%d of %d files are committed, in %d records", st.Pieces, files, st.Records)
		}
	})
}

func TestNewFilesAreSyncedInTwoRoundTripsAndOutliveTheirClient(t *testing.T) {
	timed(t, Options{Lag: timesLag, SessionTTL: 3 * time.Second}, func(t *testing.T, c *Cluster) {
		const files = 200
		a, w := c.away(t, "A")
		dir := a.mkdir(dfs.RootIno, "dir")
		a.alone(dir)
		began := time.Now()
		for i := range files {
			a.save(dir, fmt.Sprint(i), content(uint64(i), 3000), true)
		}
		if each := trips(t, began, timesLag, files); each > 2.9 {
			t.Errorf("%.1f round trips for each file", each)
		}
		// The last one replaces the first, and the leader gets the rename but no commit.
		for early := false; !early && !t.Failed(); {
			before := a.fs.Stats().Append.Early
			a.save(dir, "new", content(files, 3000), true)
			early = a.fs.Stats().Append.Early > before
			a.rename(dir, "new", dir, "0", 0)
		}
		a.ok("fsync of the folder", a.fs.FsyncDir(t.Context(), dir))
		w.cut(false)
		b, _ := c.away(t, "B")
		for i := 1; i <= files; i++ {
			b.contents(b.find(dir, fmt.Sprint(i%files)), content(uint64(i), 3000))
		}
		is(a, "number of mismatches", a.fs.Stats().Surprises, 0)
	})
}

// large makes a folder with more files than a client with the least cache keeps, and returns such a client.
func large(t *testing.T, folders, files int) (u user, dirs []dfs.Ino) {
	t.Helper()
	c := Start(t, Options{Masters: 1, ChunkServers: 3, Mem: true})
	a := user{t, "A", c.Client()}
	for d := range folders {
		dirs = append(dirs, a.mkdir(dfs.RootIno, fmt.Sprint(d)))
		for i := range files {
			a.create(dirs[d], fmt.Sprint(i))
		}
	}
	cfg := c.clientConfig(time.Minute)
	cfg.MetadataBytes = 4 << 20
	fs, err := client.Dial(t.Context(), cfg)
	c.ok(err)
	t.Cleanup(func() { c.ok(fs.Close()) })
	time.Sleep(time.Second) // the client attaches
	return user{t, "B", fs}, dirs
}

func TestLargeFolderIsListedAndLookedUpInBulk(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const files = 17_000
		b, dirs := large(t, 1, files)
		var order []dfs.Entry
		for cookie := uint64(0); ; {
			part, err := b.fs.ReadDir(t.Context(), root, dirs[0], cookie, 25, true)
			if b.ok("readdir", err); len(part.Entries) == 0 {
				break
			}
			order, cookie = append(order, part.Entries...), part.Entries[len(part.Entries)-1].Cookie
		}
		is(b, "number of entries", len(order), files)
		for _, e := range order {
			is(b, "attributes of "+e.Name, b.lookup(dirs[0], e.Name), e.Attr)
		}
		time.Sleep(2 * time.Second)
		if st := b.fs.Stats(); st.Asked > 100 || st.Leases > 4096 {
			t.Errorf("%d questions, and %d leases in 4 MiB", st.Asked, st.Leases)
		}
	})
}

func TestRandomLookupsPrefetchNothingIntoAFullCache(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const folders, files, lookups = 100, 100, 2000
		b, dirs := large(t, folders, files)
		r := rand.New(rand.NewPCG(1, 2))
		for range 2 * lookups {
			b.find(dirs[r.IntN(folders)], fmt.Sprint(r.IntN(files)))
		}
		lists := 0
		for range lookups {
			before := b.fs.Stats().Leases
			b.find(dirs[r.IntN(folders)], fmt.Sprint(r.IntN(files)))
			if time.Sleep(time.Millisecond); b.fs.Stats().Leases > before+2 {
				lists++
			}
		}
		if lists > lookups/20 {
			t.Errorf("%d folders were listed for %d lookups", lists, lookups)
		}
	})
}

func TestBackupMakesClientsFlush(t *testing.T) {
	slowly(t, func(t *testing.T, c *Cluster) {
		a, _ := c.away(t, "A")
		silent, w := c.away(t, "B")
		a.alone(a.mkdir(dfs.RootIno, "dir"))
		f := a.file(a.find(dfs.RootIno, "dir"), "open")
		a.write(f, content(1, 3000), 0)
		began := time.Now()
		if c.backup(); a.fs.Stats().Append.Pieces == 0 || time.Since(began) > time.Second/2 {
			t.Errorf("%d pieces are committed after a backup of %v", a.fs.Stats().Append.Pieces, time.Since(began))
		}
		silent.attr(dfs.RootIno)
		w.cut(true)
		began = time.Now()
		if c.backup(); time.Since(began) > 5*time.Second {
			t.Errorf("a silent client has held a backup up for %v", time.Since(began))
		}
	})
}
