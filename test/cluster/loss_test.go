package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// lostFiles returns what 'dfs check --lost' lists.
func (c *Cluster) lostFiles() []string { return c.lostBelow(0) }

func (c *Cluster) lostBelow(top dfs.Ino) (paths []string) {
	found, _ := c.check(&adminpb.CheckRequest{Quick: true, Lost: true, Ino: uint64(top)})
	for _, f := range found {
		paths = append(paths, f.Files...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// lose kills chunk servers, and waits until the leader knows.
func (c *Cluster) lose(names ...string) {
	for _, name := range names {
		c.Kill(name)
	}
	for _, name := range names {
		c.awaitServer(name, "down", func(x *adminpb.Server) bool { return x.State == dfs.ServerDown.String() })
	}
}

// Three of five servers are lost, removed by force, and found again.
func TestLostFilesAreListedAndComeBack(t *testing.T) {
	for _, policy := range []string{"copies=2", "ec=2+1", "ec=3+2"} {
		t.Run(policy, func(t *testing.T) {
			inMemory(t, Options{Masters: 1, ReportInterval: time.Second}, func(t *testing.T, c *Cluster) {
				away := []string{"chunk-1", c.AddChunkServer(), c.AddChunkServer()}
				c.WaitHealthy()
				layout, err := dfs.ParseLayout(policy)
				c.ok(errors.Join(err, c.Client().SetPolicy(t.Context(), root, dfs.RootIno, layout)))
				time.Sleep(10 * time.Second) // the empty groups spread over all servers
				files := map[string][]byte{}
				for i := range 12 {
					u := user{t, "writer", c.dialNow()}
					path, data := fmt.Sprint("/f", i), content(uint64(i), 30_000)
					u.writeFile(path, data)
					files[path] = data
					c.ok(u.fs.Close())
				}
				c.lose(away...)
				reader, err := c.dial(&Wire{name: "reader"}, time.Second/2)
				c.ok(err)
				unreadable := slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(path string) bool { return errorOf(reader.ReadFile(t.Context(), root, path)) == nil })
				c.ok(reader.Close())
				if got := c.lostFiles(); !slices.Equal(got, unreadable) {
					t.Errorf("the check lists %v,\nand reads fail for %v", got, unreadable)
				}
				for _, name := range away {
					c.ok(c.change(&adminpb.SetServerRequest{Name: name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
					c.Restart(name)
				}
				time.Sleep(5 * time.Second)
				for _, name := range away {
					if !c.hasLogged("'dfs servers resume " + name + "' takes it back") {
						t.Errorf("the refusal of %s names no way back", name)
					}
					c.ok(c.setServer(name, adminpb.SetServerRequest_RESUME))
				}
				c.whole()
				c.readAll(files)
			})
		})
	}
}

func TestLostFilesHaveTheirPathsInSnapshotsAndTrash(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.dialNow()}
		home, bin := u.mkdir(dfs.RootIno, "home"), u.mkdir(dfs.RootIno, "bin")
		sub := u.mkdir(bin, "sub")
		for _, path := range []string{"/linked", "/emptied", "/removed"} {
			u.writeFile(path, content(1, 5000))
		}
		u.link(u.find(dfs.RootIno, "linked"), dfs.RootIno, "second")
		c.snapshot("all")
		for _, path := range []string{"/home/f", "/bin/f", "/bin/sub/f"} {
			u.writeFile(path, content(1, 5000))
		}
		c.folderSnapshot(home, "own")
		c.setTrash(bin, time.Hour)
		u.writeFile("/emptied", nil)
		u.unlink(dfs.RootIno, "removed")
		for _, dir := range []dfs.Ino{home, bin, sub} {
			u.unlink(dir, "f")
		}
		u.rmdir(bin, "sub")
		want := []string{"/.dfs-snapshots/all/emptied", "/.dfs-snapshots/all/removed", "/bin/.dfs-trash/f", "/bin/.dfs-trash/sub/f", "/home/.dfs-snapshots/own/f", "/linked", "/second"}
		snapshots := u.find(home, dfs.SnapshotsLongName)
		below := map[dfs.Ino][]string{
			dfs.RootIno: want, bin: want[2:4], u.find(bin, dfs.TrashLongName): want[2:4],
			home: want[4:5], snapshots: want[4:5], u.find(snapshots, "own"): want[4:5], u.find(snapshots, "all"): nil,
		}
		for _, path := range want {
			u.reads(path, content(1, 5000))
		}
		c.ok(u.fs.Close())
		if c.lose("chunk-1", "chunk-2"); len(c.lostFiles()) > 0 {
			t.Errorf("with one copy left, the check lists %v", c.lostFiles())
		}
		if c.lose("chunk-3"); !slices.Equal(c.lostFiles(), want) {
			t.Errorf("the check lists %v, want %v", c.lostFiles(), want)
		}
		for top, want := range below {
			if got := c.lostBelow(top); !slices.Equal(got, want) {
				t.Errorf("below %#x the check lists %v, want %v", top, got, want)
			}
		}
	})
}

func TestCheckOfAFolderNamesItsLostVersions(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.bucketFolder(c.Client())
		g := gatewayOn(c.cuttable(t, "gateway"))
		g.ok("versioning", g.SetVersioning(t.Context(), &metapb.Versioning{Status: uint32(object.Enabled)}))
		c.ok(errors.Join(g.put("d/k", "old"), g.drop("d/k")))
		bucket := user{t, "A", c.Client()}.find(dfs.RootIno, "b")
		c.lose("chunk-1", "chunk-2", "chunk-3")
		for _, top := range []dfs.Ino{0, dfs.RootIno, bucket} {
			got := c.lostBelow(top)
			if len(got) != 1 || !strings.HasPrefix(got[0], "/b/d/k (version ") {
				t.Fatalf("below %d the check lists %q", top, got)
			}
			id, _ := object.ParseVersionID(strings.TrimSuffix(strings.TrimPrefix(got[0], "/b/d/k (version "), ")"))
			if _, err := g.getVersion("d/k", id); errors.Is(err, dfs.ENOENT) || id == 0 {
				t.Errorf("%s: %v", got[0], err)
			}
		}
	})
}

func TestNoCopyOfLostBytesSucceeds(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.bucketFolder(c.Client())
		writer := c.dialNow()
		user{t, "A", writer}.writeFile("/b/k", []byte("old"))
		user{t, "A", writer}.writeFile("/removed", []byte("old"))
		c.ok(writer.Close())
		c.setTrash(dfs.RootIno, time.Hour)
		snapshot := c.snapshot("s")
		old := []string{"chunk-1", "chunk-2", "chunk-3"}
		c.lose(old...)
		for _, name := range old {
			c.AddChunkServer()
			c.ok(c.change(&adminpb.SetServerRequest{Name: name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
		}
		time.Sleep(time.Minute)
		g := gatewayOn(c.cuttable(t, "gateway"))
		lost, err := g.Find(t.Context(), "k", false)
		c.ok(errors.Join(err, g.put("good", "new")))
		if _, err := g.Join(t.Context(), objects.Target{Key: "good", Size: 3}, object.Digest{ETag: "x"}, lost.Range(0, 3)); err == nil {
			t.Error("a copy of lost bytes has succeeded")
		}
		u := user{t, "B", c.Client()}
		from, to := u.open(lost.Attr.Ino, syscall.O_RDONLY), u.open(u.find(u.find(dfs.RootIno, "b"), "good"), syscall.O_WRONLY)
		u.want("copy_file_range of lost bytes", errorOf(from.CopyRange(t.Context(), 0, to, 0, 3)), dfs.EOPNOTSUPP)
		g.has("good", "new")
		u.unlink(dfs.RootIno, "removed")
		question, err := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Trash{Trash: &adminpb.TrashRequest{}}})
		c.ok(err)
		answer, err := u.fs.Ask(t.Context(), root, dfs.RootIno, question)
		trash := &adminpb.TrashReply{}
		if c.ok(errors.Join(err, proto.Unmarshal(answer, trash))); len(trash.Entries) != 1 || !trash.Entries[0].Lost {
			t.Errorf("the trash has %v", trash.Entries)
		}
		c.jobIs(c.startTree("/", cloneOf("b", "clone")), "failed")
		c.ok(g.put("k", "new"))
		c.jobIs(c.startTree("/", cloneOf("b", "clone")), "done")
		c.ok(g.SetVersioning(t.Context(), &metapb.Versioning{Status: uint32(object.Enabled)}))
		if err := c.restore("/b/k", snapshot); !strings.Contains(fmt.Sprint(err), "data is lost") {
			t.Errorf("the restore of lost bytes: %v", err)
		}
		if _, err := c.tryPlan(&adminpb.Target{Path: []byte("/b/k")}, snapshot); !strings.Contains(fmt.Sprint(err), "data is lost") {
			t.Errorf("the same restore again: %v", err)
		}
		expire := func() error {
			return g.ByRules(&metapb.Bucket{Name: "b"}).Remove(t.Context(), objects.Removal{Key: "k", Version: object.NullVersion})[0]
		}
		g.refuses(expire(), object.Unmet) // it is the only readable version
		c.Kill("chunk-4")
		time.Sleep(time.Minute)
		g.refuses(expire(), object.Unmet)
		c.Restart("chunk-4")
		time.Sleep(time.Minute)
		c.ok(g.drop("k"))
		g.refuses(expire(), object.Unmet) // an expiry adds such a marker too
		c.ok(errors.Join(g.put("k", "newer"), expire()))
	})
}

func TestKernelsSecondReadDoesNotWaitAgain(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const timeout = 5 * time.Second
		twoChunks(t, c)
		c.lose("chunk-1", "chunk-2", "chunk-3")
		fs, err := c.dial(&Wire{name: "reader"}, timeout)
		c.ok(err)
		defer fs.Close()
		u := user{t, "A", fs}
		f := u.open(u.find(dfs.RootIno, "holed"), syscall.O_RDONLY)
		for range 2 { // the next call of the program has the whole time again
			began := time.Now()
			for _, size := range []int{128 << 10, 4 << 10} {
				if _, err := f.ReadPages(t.Context(), make([]byte, size), 0, false); err == nil {
					t.Fatal("a read without servers")
				}
			}
			if took := time.Since(began); took < timeout || took > timeout+time.Second {
				t.Errorf("the read has waited for %v, want %v", took, timeout)
			}
		}
	})
}

func TestSwappedDisksNameTheirServers(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, b := c.chunks[0], c.chunks[1]
		c.lose(a.name, b.name)
		a.fs, a.dir, b.fs, b.dir = b.fs, b.dir, a.fs, a.dir
		c.Restart(a.name)
		c.Restart(b.name)
		time.Sleep(15 * time.Second)
		if !c.hasLogged("this folder belongs to chunk-1") || !c.hasLogged("this folder belongs to chunk-2") || c.hasLogged("dfs servers remove") {
			t.Errorf("the log has:\n%s", &c.said)
		}
	})
}

func TestOnlyAnAdminGivesUpALostLockedVersion(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.bucketFolder(c.Client())
		g := gatewayOn(c.cuttable(t, "gateway"))
		c.ok(g.SetVersioning(t.Context(), &metapb.Versioning{Status: uint32(object.Enabled)}))
		c.ok(g.SetVersioning(t.Context(), &metapb.Versioning{Locks: true, Mode: uint32(object.Compliance), Days: 1}))
		remove := func(key string, bypass bool) error {
			page, err := g.List(t.Context(), objects.Query{Prefix: key, Limit: 1, Versions: true})
			c.ok(err)
			return g.Remove(t.Context(), objects.Removal{Key: key, Version: object.VersionID(page.Keys[0].Version), Bypass: bypass})[0]
		}
		c.ok(g.put("lost", "x"))
		old := []string{"chunk-1", "chunk-2", "chunk-3"}
		c.setSetting("bypass-lost-locks", "on")
		c.lose(old...)
		g.refuses(remove("lost", true), object.Locked) // its servers may return
		for _, name := range old {
			c.AddChunkServer()
			c.ok(c.change(&adminpb.SetServerRequest{Name: name, Change: adminpb.SetServerRequest_REMOVE, Force: true}))
		}
		time.Sleep(time.Minute)
		c.ok(g.put("sound", "x"))
		g.refuses(remove("lost", true), object.Locked) // no check has tried it
		c.lostFiles()
		g.refuses(remove("sound", true), object.Locked)
		g.refuses(remove("lost", false), object.Locked)
		c.setSetting("bypass-lost-locks", "off")
		g.refuses(remove("lost", true), object.Locked)
		c.setSetting("bypass-lost-locks", "on")
		c.ok(remove("lost", true))
		c.WaitHealthy()
	})
}
