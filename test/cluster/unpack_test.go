package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/protocol/access"
)

// This file counts what tar and cp -a cost the masters. Each entry of their log takes a sync on each of them.

func TestClosedFilesShareEntriesOfTheLog(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 1000
		u := user{t, "tar", c.Client()}
		dir := u.mkdir(dfs.RootIno, "tree")
		u.ok("sync", u.fs.Sync(t.Context()))
		time.Sleep(2 * time.Second)
		before, data := c.logIndex(), content(1, 16<<10)
		for i := range files {
			u.save(dir, fmt.Sprint(i), data, false)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(150 * time.Millisecond)
		is(u, "uncommitted bytes", u.fs.Stats().DirtyBytes, 0)
		n := c.logIndex() - before
		if t.Logf("%d entries", n); n > 60 {
			t.Errorf("%d files in a second took %d entries of the log, want 60 at most", files, n)
		}

		time.Sleep(time.Second)
		u.save(dir, "alone", data, false)
		time.Sleep(40 * time.Millisecond)
		is(u, "uncommitted bytes of a single file", u.fs.Stats().DirtyBytes, 0)
	})
}

// git add reads each file for the first time, which sets its access time, and writes an object.
func TestReadsBesideWritesHurryNoChanges(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const files = 3000
		dir := c.dataSet(t, 1, files)[0]
		u, _ := c.awayBy(t, 2*time.Millisecond, "git") // so that it reads more files during each request
		time.Sleep(2 * time.Second)                    // until it has attached
		objects := u.mkdir(dfs.RootIno, "objects")
		inos := make([]dfs.Ino, files)
		for i := range inos {
			inos[i] = u.find(dir, fmt.Sprint(i))
		}
		waits, began := u.fs.Stats().CommitWaits, time.Now()
		for i, ino := range inos {
			u.contents(ino, numbered(i, 0, sampleBytes))
			u.save(objects, fmt.Sprint(i), nil, false)
			time.Sleep(500 * time.Microsecond)
		}
		waits = u.fs.Stats().CommitWaits - waits
		if took := time.Since(began); float64(waits) > took.Seconds()+1 {
			t.Errorf("%d waits for the leader in %v, want one a second, for the access times", waits, took)
		}
		time.Sleep(2 * time.Second)
		if last, _ := c.rowsOf(inos[files-1]); last.Atime.Time().Before(began) {
			t.Errorf("the leader has the access time %v, want one after %v", last.Atime.Time(), began)
		}
	})
}

func TestFullWriteBufferEndsTheDelayOfCommits(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const buffer, fills = 4 << 20, 10
		cfg := c.clientConfig(time.Minute)
		cfg.DirtyBytes = buffer
		fs, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		defer fs.Close()
		u, data := user{t, "tar", fs}, content(1, 128<<10)
		dir := u.mkdir(dfs.RootIno, "tree")
		time.Sleep(2 * time.Second)
		began := time.Now()
		for i := range fills * buffer / len(data) {
			u.save(dir, fmt.Sprint(i), data, false)
		}
		took := time.Since(began)
		if t.Log(took); took > fills*30*time.Millisecond {
			t.Errorf("%d times the write buffer took %v: the writer has waited for timers", fills, took)
		}
	})
}

func TestAbsentACLIsRemovedInMemory(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "cp", c.Client()}
		time.Sleep(2 * time.Second) // until it has attached
		dir := u.mkdir(u.mkdir(dfs.RootIno, "tree"), "copy")
		remove := func() error { return u.fs.RemoveXattr(t.Context(), root, dir, dfs.XattrDefaultACL) }
		attr, waits := u.attr(dir), u.fs.Stats().CommitWaits
		u.ok("remove an absent ACL", remove())
		is(u, "waits for the leader", u.fs.Stats().CommitWaits, waits)
		is(u, "the folder", u.attr(dir), attr)

		other := user{t, "other", c.Client()}
		acl := access.ACL{{Tag: access.TagOwner, Perm: 7}, {Tag: access.TagOwnGroup, Perm: 5}, {Tag: access.TagOther}}
		other.ok("set an ACL", other.fs.SetXattr(t.Context(), root, dir, dfs.XattrDefaultACL, acl.Encode(), 0))
		u.mkdir(dir, "sub") // it has the exclusive lease again
		u.ok("remove the ACL", remove())
		other.want("the ACL", errorOf(other.fs.GetXattr(t.Context(), root, dir, dfs.XattrDefaultACL)), dfs.ENODATA)
	})
}
