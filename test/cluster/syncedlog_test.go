package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/client"
	metaserver "dfs/meta/server"
	"dfs/proto/chunkpb"
	"dfs/rpc"
)

const logLine = 100

// syncedLog writes a file with an fsync for each line.
func (u user) syncedLog(dir dfs.Ino, name string, lines int) []byte {
	u.t.Helper()
	f, data := u.file(dir, name), content(uint64(lines), lines*logLine)
	defer f.Release()
	for off := 0; off < len(data); off += logLine {
		u.syncs(f, data[off:off+logLine], int64(off))
	}
	return data
}

func TestSyncedLinesShareRequests(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.setSetting("defrag-rate", "0")
		log := user{t, "writer", c.Client()}.syncedLog(dfs.RootIno, "log", 400)
		u := user{t, "reader", c.Client()}
		for range 2 { // the second time from the cache
			u.reads("/log", log)
			if st := u.fs.Stats(); st.Fetched > 16 || st.FetchedBytes > uint64(len(log)) {
				t.Errorf("400 lines took %d requests with %d bytes, want 16 at most, and each byte once", st.Fetched, st.FetchedBytes)
			}
		}
		for i, s := range c.chunks {
			is(u, "damaged lines", c.rot(s.fs, "/", log[(10+i)*logLine:][:logLine]), 1)
		}
		user{t, "reader of damaged copies", c.Client()}.reads("/log", log)
		c.Kill(c.chunks[0].name)
		user{t, "reader without a server", c.Client()}.reads("/log", log)
	})
}

func TestLimitedMountGathersOnlyItsOwnRecords(t *testing.T) {
	inMemory(t, Options{Masters: 1, Security: metaserver.SecurityRequired}, func(t *testing.T, c *Cluster) {
		cfg, _ := c.Access("admin")
		admin, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		defer admin.Close()
		w := user{t, "writer", admin}
		dir := w.mkdir(dfs.RootIno, "own")
		c.prepareArea(dir)
		log := w.syncedLog(dir, "log", 100)
		w.syncedLog(dfs.RootIno, "foreign", 1)
		w.ok("sync", w.fs.Sync(t.Context()))
		keys := c.keysFor(dir)
		fs, err := c.dialAs(keys)
		c.ok(err)
		defer fs.Close()
		user{t, "limited", fs}.reads("/log", log)
		if n := fs.Stats().Fetched; n > 16 {
			t.Errorf("100 lines took %d requests, want 16 at most", n)
		}

		attr, own := c.rowsOf(w.find(dir, "log"))
		_, foreign := c.rowsOf(w.find(dfs.RootIno, "foreign"))
		last := own[len(own)-1]
		is(w, "the chunk of the other file", foreign[0].Chunk, last.Chunk)
		pool := rpc.NewPool(keys.Cluster, c.clientConfig(time.Minute).Dialer)
		defer pool.Close()
		pool.Secure(auth.NewRing(keys))
		conn, err := pool.Conn(c.chunks[0].addr)
		c.ok(err)
		reply, err := chunkpb.NewChunkClient(conn).Read(t.Context(), &chunkpb.ReadRequest{
			Chunk: uint64(last.Chunk), Record: last.Record, Len: logLine, Ino: uint64(attr.Ino), At: last.Off, More: []uint32{foreign[0].Record},
		})
		c.ok(err)
		w.same(reply.Data, log[len(log)-logLine:])
	})
}

// The leader reads the rows of a listing's files by one scan, which has to pass files with many extents, and other folders' files.
func TestListingBringsEachFileItsOwnExtents(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.setSetting("defrag-rate", "0")
		w, files := user{t, "writer", c.Client()}, map[string][]byte{}
		dir, other := w.mkdir(dfs.RootIno, "dir"), w.mkdir(dfs.RootIno, "other")
		for i, lines := range []int{1, 1, 1, 1, 8, 9, 0, 2, 40, 20, 3, 9} {
			files[fmt.Sprint(i)] = w.syncedLog(dir, fmt.Sprint(i), lines)
			w.syncedLog(other, fmt.Sprint(i), 1+i%4/3*40)
		}
		w.link(w.find(dir, "7"), dir, "link")
		files["link"] = files["7"]
		w.ok("close", w.fs.Close())

		u, _ := c.frugal(t, "reader")
		u.contents(u.find(dir, "0"), files["0"])
		u.find(dir, "1") // the second unknown name lists the folder
		before := u.fs.Stats().Asked
		for _, name := range []string{"2", "3", "4", "7", "link", "10"} {
			u.contents(u.find(dir, name), files[name])
		}
		is(u, "calls for files with few extents", u.fs.Stats().Asked-before, 0)
		for name, want := range files {
			u.contents(u.find(dir, name), want)
		}
	})
}
