package cluster

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/meta"
	"dfs/proto/adminpb"
)

// plan returns the differences and the notes of a restore, one a line.
func (c *Cluster) plan(target *adminpb.Target, from uint64) (text string) {
	c.t.Helper()
	text, err := c.tryPlan(target, from)
	c.ok(err)
	return text
}

func (c *Cluster) tryPlan(target *adminpb.Target, from uint64) (text string, err error) {
	err = c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
		stream, err := a.Diff(ctx, &adminpb.DiffRequest{Target: target, From: from, Plan: true})
		for text = ""; err == nil; {
			var reply *adminpb.DiffReply
			reply, err = stream.Recv()
			for _, d := range reply.GetDifferences() {
				text += d.Kind + " /" + string(d.Path) + "\n"
			}
			text += strings.Join(reply.GetNotes(), "\n")
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	return text, err
}

func (u user) mentions(text string, parts ...string) {
	u.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			u.t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

func TestRestoreAtAQuotaDoesAllOrNothing(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		top := a.mkdir(dfs.RootIno, "top")
		sub := a.mkdir(top, "sub")
		most := dfs.Use{Bytes: 10_000}
		c.setQuota(adminpb.Quota_FOLDER, uint64(top), most)
		a.writeFile("/top/db", content(1, 6000))
		number := c.snapshot("s")
		a.writeFile("/top/db", []byte("today"))
		a.writeFile("/top/sub/big", content(2, 6000))
		if err := c.restore("/top/db", number); err == nil || !strings.Contains(err.Error(), "Nothing was changed") {
			t.Errorf("a restore beyond the quota: %v", err)
		}
		a.reads("/top/db", []byte("today"))
		c.ok(c.restore("/top", number))
		a.reads("/top/db", content(1, 6000))
		a.lists(sub)

		// The old file and today's do not fit side by side.
		a.writeFile("/top/db", content(3, 6000))
		c.ok(c.restore("/top/db", number))
		a.reads("/top/db", content(1, 6000))
		a.lists(top, "db", "sub")
		is(a, "the use", c.setQuota(adminpb.Quota_FOLDER, uint64(top), most).Bytes, 6000)
		c.sound()
	})
}

func TestRestoreLeavesNoNameWithoutAWholeFile(t *testing.T) {
	inMemory(t, Options{Masters: 1, Level: 8, Wires: lagging(timesLag)}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		_, _, data := a.sieve("f", 3*meta.StepMax)
		number := c.snapshot("s")
		a.writeFile("/f", []byte("today"))
		c.snapshot("flushed")
		done := make(chan error)
		go func() { done <- c.restore("/f", number) }()
		for {
			c.inspect(func(v meta.View) error {
				if attr, err := v.Walk(dfs.RootIno, "f"); attr.Size != 5 && attr.Size != uint64(len(data)) {
					t.Errorf("the file has %d bytes: %v", attr.Size, err)
				}
				return nil
			})
			select {
			case err := <-done:
				c.ok(err)
				a.reads("/f", data)
				a.lists(dfs.RootIno, "f")
				return
			case <-time.After(timesLag / 20):
			}
		}
	})
}

func TestRestoreBringsBackOrNames(t *testing.T) {
	inMemory(t, Options{Masters: 1, Level: 8}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		top, outside := a.mkdir(dfs.RootIno, "top"), a.mkdir(dfs.RootIno, "outside")
		labelled, limited := a.mkdir(top, "labelled"), a.mkdir(top, "limited")
		c.setQuota(adminpb.Quota_FOLDER, uint64(limited), dfs.Use{Bytes: 1000})
		c.setTrash(limited, time.Hour)
		for _, name := range []string{"overwritten", "unlinked"} {
			a.writeFile("/top/"+name, []byte("good"))
			a.link(a.find(top, name), outside, name)
		}
		number := c.snapshot("s")
		a.ok("setxattr", a.fs.SetXattr(t.Context(), root, labelled, "user.label", []byte("new"), 0))
		a.rmdir(top, "limited")
		a.writeFile("/top/overwritten", []byte("bad"))
		a.unlink(top, "unlinked")
		target := &adminpb.Target{Folder: uint64(top)}
		a.mentions(c.plan(target, number), "changed /labelled", "/top/limited comes back without its quota", "/top/limited comes back without its trash rule",
			"/top/overwritten has hard links outside")
		c.ok(c.restore("/top", number))
		_, err := a.fs.GetXattr(t.Context(), root, labelled, "user.label")
		a.want("the new label", err, dfs.ENODATA)
		a.reads("/top/overwritten", []byte("good"))
		is(a, "the link", a.find(top, "unlinked"), a.find(outside, "unlinked"))
		c.setQuota(adminpb.Quota_FOLDER, uint64(a.find(top, "limited")), dfs.Use{Bytes: 1000})
		c.setTrash(a.find(top, "limited"), time.Hour)
		is(a, "the second plan", c.plan(target, number), "")
		c.sound()
	})
}

func TestPlanNamesTheFileWhoseOldVersionWasPurged(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		top := a.mkdir(dfs.RootIno, "top")
		a.writeFile("/top/secret", []byte("old"))
		number := c.snapshot("s")
		a.writeFile("/top/secret", []byte("clean"))
		a.writeFile("/top/new", nil)
		c.ok(c.asks(func(ctx context.Context, admin adminpb.AdminClient) error {
			_, err := admin.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/top/secret")}})
			return err
		}))
		plan := c.plan(&adminpb.Target{Folder: uint64(top)}, number)
		if !strings.Contains(plan, "/top/secret stays as it is: its old version was purged") || strings.Count(plan, "purged") != 1 {
			t.Errorf("the plan:\n%s", plan)
		}
		c.ok(c.restore("/top", number))
		a.lists(top, "secret")
		a.reads("/top/secret", []byte("clean"))
	})
}

func TestQuotaAndConversionChangeNoFile(t *testing.T) {
	for _, level := range []uint32{7, 8} {
		t.Run(string(rune('0'+level)), func(t *testing.T) {
			inMemory(t, Options{Masters: 1, Level: level}, func(t *testing.T, c *Cluster) {
				a := user{t, "A", c.Client()}
				top := a.mkdir(dfs.RootIno, "top")
				a.writeFile("/top/f", content(1, 5000))
				a.writeFile("/top/g", content(2, 5000))
				number, target := c.snapshot("s"), &adminpb.Target{Folder: uint64(top)}
				c.setQuota(adminpb.Quota_FOLDER, uint64(top), dfs.Use{Bytes: 1 << 20})
				ec, _ := dfs.EC(2, 1)
				a.ok("policy", a.fs.SetPolicy(t.Context(), root, top, ec))
				c.jobIs(c.startJob("/top"), "done")
				if plan := c.plan(target, number); strings.Contains(plan, "changed") || !strings.Contains(plan, "today's policy") {
					t.Errorf("the plan:\n%s", plan)
				}
				old := a.attr(a.find(top, "g"))
				time.Sleep(time.Second)
				a.writeFile("/top/g", content(3, 5000))
				a.set(old.Ino, client.SetAttr{Mtime: &old.Mtime})
				a.unlink(top, "f")
				a.mentions(c.plan(target, number), "changed /g")
				c.ok(c.restore("/top", number))
				attr, extents := c.rowsOf(a.find(top, "f"))
				is(a, "the policy", attr.Layout, extents[0].Chunk.Layout())
				is(a, "the policy", attr.Layout, old.Layout)
				c.sound()
			})
		})
	}
}

func TestRestoreTellsEqualFilesFromHardLinks(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a := user{t, "A", c.Client()}
		top := a.mkdir(dfs.RootIno, "top")
		target := &adminpb.Target{Folder: uint64(top)}
		equal := func(name string) dfs.Ino {
			ino := a.create(top, name)
			a.set(ino, client.SetAttr{Mtime: &dfs.Time{Sec: 1}})
			return ino
		}
		restore := func(number uint64, linked bool) {
			t.Helper()
			if plan := c.plan(target, number); strings.Count(plan, "changed") != 1 || strings.Contains(plan, "outside") {
				t.Errorf("the plan: %q", plan)
			}
			c.ok(c.restore("/top", number))
			is(a, "one file", a.find(top, "x") == a.find(top, "y"), linked)
			is(a, "the second plan", c.plan(target, number), "")
			a.lists(top, "x", "y")
		}
		x, _ := equal("x"), equal("y")
		two := c.snapshot("two")
		a.unlink(top, "y")
		a.link(x, top, "y")
		one := c.snapshot("one")
		restore(two, false)
		restore(one, true)
		is(a, "the original", a.find(top, "x"), x)

		a.unlink(top, "x")
		a.unlink(top, "y")
		a.link(equal("x"), top, "y") // no snapshot has this file
		restore(two, false)
		restore(one, true)
		c.sound()
	})
}
