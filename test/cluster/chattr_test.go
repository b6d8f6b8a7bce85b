package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/client/files"
	"dfs/proto/adminpb"
)

func TestProtectedFilesOutlastS3JobsAndRestores(t *testing.T) {
	withBucket(t, func(t *testing.T, c *Cluster, g gateway, tree *files.FS) {
		u, ctx := user{t, "mount", c.Client()}, t.Context()
		c.ok(g.put("d/other", ""))
		without := c.snapshot("without")
		c.ok(g.put("d/k", "old"))
		older := c.snapshot("older")
		c.ok(g.put("d/k", "kept"))
		dir, file := u.inBucket("d").Ino, u.inBucket("d/k").Ino
		u.want("chattr by a user", u.fs.Chattr(ctx, dfs.Cred{UID: 7, Checked: true}, file, dfs.FlagImmutable), dfs.EPERM)
		nonce := uint64(0)
		for _, flags := range []uint32{dfs.FlagImmutable, dfs.FlagAppendOnly} {
			for _, ino := range []dfs.Ino{file, dir} {
				c.ok(cmp.Or(g.put("d/other", "spoilt"), u.fs.Chattr(ctx, root, ino, flags)))
				for _, err := range []error{g.put("d/k", "new"), g.drop("d/k"), tree.Remove("d/k")} {
					g.refuses(err, dfs.EPERM)
				}
				for _, err := range []error{c.restore("/b/d", without), c.restore("/b/d/k", older)} {
					u.mentions(fmt.Sprint(err), `" stays as it is`)
				}
				if ino == file {
					g.has("d/other", "")
				} else {
					u.mentions(fmt.Sprint(c.restore("/b/d", without)), "/b/d/k", "/b/d/other")
				}
				for name := range u.list(dir) {
					if name != "k" && name != "other" && name != "." && name != ".." {
						t.Errorf("a restore over the flags %#x of inode %d has left %s", flags, ino, name)
					}
				}
				nonce++
				c.ok(c.asks(func(ctx context.Context, a adminpb.AdminClient) error {
					reply, err := a.StartTreeJob(ctx, &adminpb.TreeJobRequest{Kind: adminpb.TreeJobRequest_REMOVE, Name: []byte("b"), Nonce: nonce})
					u.mentions(reply.GetRefusal(), "immutable or append-only")
					return err
				}))
				g.has("d/k", "kept")
				c.ok(u.fs.Chattr(ctx, root, ino, 0))
			}
		}

		c.ok(cmp.Or(u.fs.Chattr(ctx, root, dir, dfs.FlagAppendOnly), u.fs.Chattr(ctx, root, file, dfs.FlagAppendOnly), g.put("d/new", "")))
		f := u.open(file, uint32(os.O_WRONLY|os.O_APPEND))
		u.write(f, make([]byte, 3<<20), 0)
		u.want("truncate", errorOf(u.fs.SetAttr(ctx, kernelRoot, file, client.SetAttr{Size: new(uint64)})), dfs.EPERM)
		g.has("d/k", "kept"+string(make([]byte, 3<<20)))
	})
}

func TestProtectedFilesGoWithTheirVolume(t *testing.T) {
	volumesTest(t, Options{}, func(t *testing.T, c *Cluster, k *controller) {
		id := k.plain("v")
		pod := k.pod(t, id, "a")
		top, err := pod.fs.Stat(t.Context(), "/")
		c.ok(err)
		for _, ino := range []dfs.Ino{pod.create(top.Ino, "f"), top.Ino} {
			c.ok(pod.fs.Chattr(t.Context(), root, ino, dfs.FlagImmutable))
		}
		c.ok(pod.fs.Close())
		k.withdraw(id, "a")
		k.delete(id)
		time.Sleep(10 * time.Second)
		user{t, "admin", c.owner()}.lists(k.folder)
	})
}

func TestProtectedFolderKeepsItsTrashUsable(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "mount", c.Client()}
		dir := u.mkdir(dfs.RootIno, "dir")
		c.setTrash(dir, time.Hour)
		for _, name := range []string{"back", "freed"} {
			u.writeFile("/dir/"+name, []byte(name))
			u.unlink(dir, name)
		}
		trash := u.find(dir, dfs.TrashName)
		c.ok(u.fs.Chattr(t.Context(), root, dir, dfs.FlagAppendOnly))
		u.rename(trash, "back", dir, "back", 0)
		u.want("replacing a name", u.fs.Rename(t.Context(), root, trash, "freed", dir, "back", 0), dfs.EPERM)
		c.ok(u.fs.Chattr(t.Context(), root, dir, dfs.FlagImmutable))
		u.want("adding a name", u.fs.Rename(t.Context(), root, trash, "freed", dir, "new", 0), dfs.EPERM)
		u.unlink(trash, "freed")
		u.reads("/dir/back", []byte("back"))
		c.sound()
	})
}
