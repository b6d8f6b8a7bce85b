package cluster

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
)

// stream writes and syncs a new file, and returns how often the client has sent each byte.
func (u user) stream(name string, data []byte, halfway func()) (times float64) {
	u.t.Helper()
	f, before := u.file(dfs.RootIno, name), u.fs.Stats().Append.Sent
	u.write(f, data[:len(data)/2], 0)
	halfway()
	u.syncs(f, data[len(data)/2:], int64(len(data)/2))
	return float64(u.fs.Stats().Append.Sent-before) / float64(len(data))
}

func TestStreamIsSentOnceAndSmallAppendsGoDirectly(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u, data := user{t, "A", c.Client()}, content(1, 8<<20)
		first, second, small := u.stream("first", data, func() {}), u.stream("second", data, func() {}), u.stream("small", data[:8192], func() {})
		if first > 1.5 || second != 1 || small != 3 {
			t.Errorf("the client has sent the bytes of a stream %v times at its start, then %v times, and those of a small file %v times", first, second, small)
		}
		c.sound()
		c.Kill(c.chunks[0].name)
		c.Kill(c.chunks[1].name)
		user{t, "B", c.Client()}.reads("/second", data)
	})
}

func TestLossOfAnyServerOfAChainIsAShortPause(t *testing.T) {
	for i := range 3 {
		for name, fault := range map[string]func(c *Cluster){
			"killed": func(c *Cluster) { c.Kill(c.chunks[i].name) },
			"hung": func(c *Cluster) {
				c.chunks[i].fs.(*disk.Mem).Fail(disk.Rule{Op: disk.OpSync, Path: "*", Delay: 5 * time.Second, Times: 2})
			},
		} {
			t.Run(fmt.Sprint(name, i), func(t *testing.T) {
				inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
					u, data := user{t, "A", c.Client()}, content(1, 8<<20)
					var began time.Time
					u.stream("f", data, func() {
						c.ok(u.fs.Sync(t.Context()))
						if st := u.fs.Stats().Append; st.Sent >= 3*st.Bytes {
							t.Error("no record has gone down a chain")
						}
						fault(c)
						began = time.Now()
					})
					if st := u.fs.Stats().Append; time.Since(began) >= 3*time.Second || st.ServerSlow > 1 {
						t.Errorf("the pause was %v, and %d servers count as slow", time.Since(began), st.ServerSlow)
					}
					user{t, "B", c.Client()}.reads("/f", data)
				})
			})
		}
	}
}

func TestReadAheadFollowsSeveralPlacesOfOneFile(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const places, each, step = 4, 8 << 20, 128 << 10
		data := content(1, places*each)
		user{t, "A", c.Client()}.stream("model", data, func() {})
		u := user{t, "B", c.Client()}
		time.Sleep(time.Second) // the answer to a client's first heartbeat drops the extents that it has cached
		f, p := u.open(u.find(dfs.RootIno, "model"), 0), make([]byte, step)
		for off := 0; off < each; off += step {
			for at := off; at < len(data); at += each {
				_, err := f.Read(t.Context(), p, int64(at))
				c.ok(err)
				u.same(p, data[at:at+step])
				time.Sleep(time.Millisecond)
			}
		}
		if st := u.fs.Stats(); st.Unforeseen > 2*places || st.FetchedBytes > places*each*105/100 {
			t.Errorf("%d of %d reads were not foreseen, and the client has fetched %d bytes", st.Unforeseen, len(data)/step, st.FetchedBytes)
		}
	})
}

// withDiskCache calls fn with a new client whose cache is on a disk.
func (c *Cluster) withDiskCache(t *testing.T, on disk.FS, fn func(u user)) client.Stats {
	t.Helper()
	cfg := c.clientConfig(time.Minute)
	cfg.Disk, cfg.DiskCache = on, "/cache"
	fs, err := client.Dial(t.Context(), cfg)
	c.ok(err)
	defer func() { c.ok(fs.Close()) }()
	fn(user{t, "cached", fs})
	time.Sleep(time.Second) // for the fills
	return fs.Stats()
}

func TestDiskCacheOutlivesItsClientAndIsNeverStale(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		w, mem, files := user{t, "A", c.Client()}, disk.NewMem(), map[string][]byte{}
		ec, err := dfs.EC(2, 1)
		c.ok(err)
		err = w.fs.SetPolicy(t.Context(), root, w.mkdir(dfs.RootIno, "ec"), ec)
		c.ok(err)
		for i, size := range []int{1, 100, 5000, 70_000, 2<<20 + 17} {
			for _, name := range []string{fmt.Sprint("/", i), fmt.Sprint("/ec/", i)} {
				files[name] = content(uint64(len(files)), size)
				w.writeFile(name, files[name])
			}
		}
		readAll := func(u user) {
			for name, want := range files {
				u.reads(name, want)
			}
		}
		c.withDiskCache(t, mem, readAll)
		if st := c.withDiskCache(t, mem, readAll); st.Fetched != 0 {
			t.Errorf("the next client has fetched %d bytes", st.FetchedBytes)
		}
		c.withDiskCache(t, mem, func(u user) {
			readAll(u)
			copy(files["/4"][9000:], "changed")
			w.write(w.open(w.find(dfs.RootIno, "4"), 2), []byte("changed"), 9000)
			readAll(u)
		})
		for _, fault := range []disk.Rule{{Op: disk.OpAny, Path: "*", Err: syscall.EIO}, {Op: disk.OpRead, Path: "*", Delay: 10 * time.Second}} {
			mend, began := mem.Fail(fault), time.Now()
			if c.withDiskCache(t, mem, readAll); time.Since(began) > 5*time.Second {
				t.Errorf("with a bad disk, the reads took %v", time.Since(began))
			}
			mend()
			time.Sleep(fault.Delay)
		}
	})
}
