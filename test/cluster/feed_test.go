package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/client/files"
	"dfs/client/objects"
	"dfs/internal/base/virtualtime"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
	metaserver "dfs/meta/server"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

// scene is a cluster with the folder /w, a client that changes it, and one that watches.
type scene struct {
	*Cluster
	writer, reader *client.FS
	tree           *files.FS // the whole file system, for root, on the writer
}

func withScene(t *testing.T, o Options, test func(*testing.T, scene)) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		o.Masters, o.ChunkServers, o.Mem = cmp.Or(o.Masters, 1), 3, true
		c := Start(t, o)
		s := scene{Cluster: c}
		s.writer, s.reader = s.dial(nil), s.dial(nil)
		s.tree = files.As(t.Context(), s.writer, root)
		s.does(s.tree.Mkdir("w", 0o755))
		test(t, s)
	})
}

// dial makes a client with some keys; nil: those of an admin.
func (s scene) dial(keys *auth.Ring) *client.FS {
	cfg, _ := s.Access("client")
	cfg.Keys = cmp.Or(keys, cfg.Keys)
	fs, err := client.Dial(s.t.Context(), cfg)
	s.ok(err)
	s.t.Cleanup(func() { s.ok(fs.Close()) })
	return fs
}

// does checks some calls, and waits until the leader has all that they have done.
func (s scene) does(errs ...error) {
	s.t.Helper()
	s.ok(errors.Join(append(errs, s.tree.Sync())...))
}

func (s scene) touch(name string) error { return s.tree.WriteFile(name, nil, 0o644) }

func (s scene) ino(name string) dfs.Ino {
	s.t.Helper()
	attr, err := s.writer.Stat(s.t.Context(), "/"+name)
	s.ok(err)
	return attr.Ino
}

func (s scene) link(from, folder, name string) error {
	_, err := s.writer.Link(s.t.Context(), root, s.ino(from), s.ino(folder), name)
	return err
}

type watch struct {
	*files.Watcher
	t testing.TB
}

func (s scene) watch(cred dfs.Cred, name string, q client.EventQuery) watch {
	s.t.Helper()
	q.NoWait = true
	w, err := files.As(s.t.Context(), s.reader, cred).Watch(name, q)
	s.ok(err)
	return watch{w, s.t}
}

func eventText(e client.Event) string {
	text := fmt.Sprint(e.Kind, " ", e.Path)
	if e.Kind == client.Moved {
		text = fmt.Sprint(e.Kind, " ", e.From.Path, " ", e.Path)
	}
	for i, has := range []bool{e.MovedIn, e.Replaced != 0, e.Gap} {
		if has {
			text += []string{" in", " over", " gap"}[i]
		}
	}
	return text
}

func (w watch) all() (got []string) {
	for {
		e, err := w.Next()
		if errors.Is(err, dfs.EAGAIN) {
			return got
		} else if err != nil {
			return append(got, errors.Unwrap(err).Error())
		}
		got = append(got, eventText(e))
	}
}

// has compares the events since the last call.
func (w watch) has(want ...string) {
	w.t.Helper()
	if got := w.all(); !slices.Equal(got, want) {
		w.t.Errorf("events:\n  %.300q\nwant:\n  %.300q", got, want)
	}
}

const feedNames = client.Created | client.Moved | client.Removed

var stranger = dfs.Cred{UID: 1000, GID: 1000}

// A reader that comes late gets the same paths as one that keeps up, although all of them are gone by then.
func TestEventsHaveThePathsOfTheirTime(t *testing.T) {
	withScene(t, Options{}, func(t *testing.T, s scene) {
		tree, ctx := s.tree, t.Context()
		early := s.watch(root, "w", client.EventQuery{})
		start := early.Cursor()
		var all []string
		script := func(check func(want ...string)) {
			step := func(err error, want ...string) {
				t.Helper()
				s.does(err)
				check(want...)
			}
			step(tree.MkdirAll("w/a/b", 0o755), "created a", "created a/b")
			step(tree.WriteFile("w/a/b/f", []byte("text"), 0o644), "created a/b/f", "written a/b/f", "closed a/b/f")
			step(tree.Chmod("w/a/b/f", 0o600), "attributes a/b/f")
			step(tree.Chmod("w/a", 0o700), "attributes a")
			step(tree.Rename("w/a", "w/c"), "moved a c")
			step(s.link("w/c/b/f", "w", "second"), "created second in")
			step(tree.Chmod("w/second", 0o644), "attributes c/b/f", "attributes second")
			step(s.touch("w/new\n\t"), "created new\n\t", "closed new\n\t")
			step(tree.Rename("w/new\n\t", "w/second"), "moved new\n\t second over")
			step(s.writer.Rename(ctx, root, s.ino("w"), "second", s.ino("w"), "c", dfs.RenameExchange), "created c in over", "created second in over")
			step(tree.Chmod("w/second/b/f", 0o600), "attributes second/b/f")
			step(tree.Rename("w/second", "outside"), "removed second")
			step(s.touch("outside/unseen"))
			step(tree.Rename("outside", "w/back"), "created back in")
			step(errors.Join(tree.Remove("w/back/b/f"), tree.Remove("w/back/b")), "removed back/b/f", "removed back/b")
			_, err := tree.ReadFile("w/c")
			time.Sleep(time.Minute) // access times are sent, and removed inodes freed
			step(err)
		}
		script(func(want ...string) { t.Helper(); early.has(want...) })
		s.does(tree.Rename("w", "first"), tree.Mkdir("w", 0o755))
		early.has("rescan .")

		// Nobody reads the second run while it lasts, so its places are all found afterwards.
		late := s.watch(root, "w", client.EventQuery{})
		script(func(want ...string) { all = append(all, want...) })
		late.has(all...)
		s.watch(root, "first", client.EventQuery{After: start, Kinds: client.Closed | client.Moved}).has("closed a/b/f", "moved a c", "created second in",
			"closed new\n\t", "moved new\n\t second over", "created c in over", "created second in over", "created back in", "rescan .")
	})
}

func TestClosedComesOnlyForAWholeFile(t *testing.T) {
	withScene(t, Options{}, func(t *testing.T, s scene) {
		w := s.watch(root, "w", client.EventQuery{Kinds: client.Closed})
		open := func(flag int) *files.File {
			f, err := s.tree.OpenFile("w/f", flag, 0o644)
			s.ok(err)
			return f
		}
		first, second := open(os.O_CREATE|os.O_WRONLY), open(os.O_RDWR)
		s.ok(errorOf(first.Write([]byte("half"))))
		s.ok(first.Close())
		time.Sleep(time.Minute)
		w.has()
		s.ok(errorOf(second.WriteAt([]byte("rest"), 4)))
		s.ok(second.Close())
		time.Sleep(time.Second)
		if e, err := w.Next(); err != nil || e.Size != 8 || e.Session != s.writer.Stats().Session {
			t.Errorf("got %+v, %v; want the close of 8 bytes", e, err)
		}

		s.does(open(os.O_RDWR).Close())
		w.has()
		s.ok(open(os.O_WRONLY | os.O_TRUNC).Close())
		again := open(os.O_WRONLY) // before the report has left
		time.Sleep(time.Second)
		w.has()
		s.does(again.Close())
		w.has("closed f")

		for _, flushed := range []bool{false, true} { // as after umount -f
			u := user{t, "writer", s.writer}
			f := u.file(s.ino("w"), fmt.Sprint("flushed-", flushed))
			if u.write(f, []byte("text"), 0); flushed {
				s.ok(f.Flush(t.Context()))
			}
			f.Abandon()
		}
		s.does()
		w.has("closed flushed-true")

		// The bytes do not reach the chunk servers in time, and the session ends.
		cut, wire := s.cuttable(t, "cut")
		f, err := files.As(t.Context(), cut.fs, root).Create("w/lost")
		s.ok(err)
		s.ok(f.Sync())
		s.ok(errorOf(f.Write([]byte("never stored"))))
		mend := wire.Outage(true)
		_ = f.Close()
		time.Sleep(2 * metaserver.DefaultSessionTTL)
		s.ok(s.tree.Chmod("w/lost", 0o600)) // so that the next session cannot write them either
		s.does()
		mend()
		time.Sleep(time.Minute)
		if err := cut.fs.Sync(t.Context()); err == nil {
			t.Error("the write was not lost")
		}
		w.has()
	})
}

func TestUsersGetOnlyEventsOfFoldersThatTheyMayList(t *testing.T) {
	withScene(t, Options{}, func(t *testing.T, s scene) {
		tree := s.tree
		w := s.watch(stranger, "w", client.EventQuery{Kinds: feedNames})
		old := client.EventQuery{After: w.Cursor(), Kinds: feedNames}
		s.does(tree.Mkdir("w/private", 0o700), tree.Mkdir("w/private/open", 0o755), s.touch("w/private/open/secret"), tree.Mkdir("w/blind", 0o711), s.touch("w/blind/f"))
		w.has("created private", "created blind")
		s.does(tree.Rename("w/private/open/secret", "w/told"), tree.Rename("w/told", "w/private/kept"), tree.Remove("w/private/kept"))
		w.has("created told in", "removed told")
		s.does(tree.Chmod("w/private", 0o755), s.touch("w/private/open/public"), tree.Chmod("w/private", 0o775))
		w.has("rescan private", "created private/open/public")
		before := []string{"created private", "created blind", "created told in", "removed told", "rescan private"}
		s.watch(stranger, "w", old).has(append(before, "created private/open/public")...)
		s.watch(stranger, "w/private/open", old).has("rescan .", "created public") // nor does a watch below the opened folder show its past

		s.does(tree.Rename("w/private/open", "w/blind/open"))
		w.has("removed private/open")
		s.watch(stranger, "w", old).has(append(before, "removed private/open")...)
		s.does(tree.Chmod("w", 0o711))
		w.has(dfs.EACCES.Error())
	})
}

func TestLimitedMountGetsNoEventsFromOutsideOrBeforeItsSubvolume(t *testing.T) {
	withScene(t, Options{Security: metaserver.SecurityRequired}, func(t *testing.T, s scene) {
		start := s.watch(root, ".", client.EventQuery{}).Cursor()
		s.does(s.touch("w/earlier"), s.tree.Remove("w/earlier"), s.tree.Mkdir("other", 0o755), s.tree.Mkdir("gone", 0o755), s.touch("gone/secret"))
		other, gone := s.ino("other"), s.ino("gone")
		limited := s.dial(auth.NewRing(s.keysFor(s.ino("w"))))
		s.does(s.touch("w/later"), s.tree.Remove("gone/secret"), s.tree.Remove("gone"))
		s.reader = limited
		s.watch(root, ".", client.EventQuery{After: start, Kinds: feedNames}).has("rescan .", "created later")
		for folder, want := range map[dfs.Ino]dfs.Errno{other: dfs.EACCES, dfs.RootIno: dfs.EACCES, gone: dfs.ENOENT} {
			if page, err := limited.Events(t.Context(), root, folder, client.EventQuery{After: start, Kinds: feedNames}); !errors.Is(err, want) {
				t.Errorf("folder %d: %+v, %v; want %v", folder, page, err, want)
			}
		}
	})
}

func TestCursorOutlivesAnElectionAndAGapIsARescan(t *testing.T) {
	withScene(t, Options{Masters: 3, FeedBytes: 32 << 10}, func(t *testing.T, s scene) {
		s.does(s.tree.Mkdir("idle", 0o755))
		w := s.watch(root, "w", client.EventQuery{Kinds: feedNames})
		idle, err := files.As(t.Context(), s.reader, root).Watch("idle", client.EventQuery{})
		s.ok(err)
		woken := make(chan string, 1)
		go func() {
			e, err := idle.Next()
			woken <- fmt.Sprint(eventText(e), " ", err)
		}()
		s.does(s.touch("w/before"))
		leader := s.Leader()
		s.Kill(leader)
		s.does(s.touch("w/after"))
		w.has("created before", "created after")
		s.Restart(leader)
		time.Sleep(5 * time.Second)

		for i := range 30 { // the buffer turns over several times within one poll of the idle reader
			for j := range 10 {
				s.ok(s.touch(fmt.Sprint("w/", i, "-", j)))
			}
			s.does()
			time.Sleep(100 * time.Millisecond)
		}
		w.has("rescan . gap")
		s.does(s.tree.Mkdir("idle/d", 0o755), s.tree.Mkdir("w/d", 0o755))
		w.has("created d")
		if got := <-woken; got != "created d <nil>" {
			t.Errorf("the idle reader got %s", got)
		}

		now := string(w.Cursor())
		for _, foreign := range []string{"00000000" + now[8:], now[:9] + "999999999-0"} {
			s.watch(root, "w", client.EventQuery{After: client.Cursor(foreign)}).has("rescan . gap")
		}
		for _, bad := range []string{"yesterday", now + "x", now[:9] + "-1-0", strings.Repeat("9", 5000)} {
			if _, err := s.tree.Watch("w", client.EventQuery{After: client.Cursor(bad)}); !errors.Is(err, dfs.EINVAL) {
				t.Errorf("cursor %.30q: %v", bad, err)
			}
		}
	})
}

func TestEventsOfTreesAndOfHistory(t *testing.T) {
	withScene(t, Options{}, func(t *testing.T, s scene) {
		tree := s.tree
		s.does(tree.MkdirAll("w/tree/sub", 0o755), tree.WriteFile("w/tree/sub/f", []byte("text"), 0o644), tree.WriteFile("w/secret", []byte("text"), 0o644))
		s.setTrash(s.ino("w"), time.Hour)
		s.snapshot("one")
		w := s.watch(root, "w", client.EventQuery{})
		old := client.EventQuery{After: w.Cursor()}
		s.jobIs(s.startTree("/w", cloneOf("/w/tree", "copy")), "done")
		w.has("created copy in")
		s.jobIs(s.startTree("/w", removalOf("copy")), "done")
		w.has("removed copy")
		s.does(tree.Remove("w/secret"))
		s.does(s.writer.Rename(t.Context(), root, s.ino("w").In(dfs.SlotTrash), "secret", s.ino("w"), "secret", 0))
		w.has("removed secret", "created secret in")

		for i := range row.BacklinksMax + 2 {
			s.ok(s.link("w/tree/sub/f", "w", fmt.Sprint("link", i)))
		}
		s.does()
		w.all()
		s.does(tree.Chmod("w/link0", 0o600))
		if got := w.all(); !slices.Contains(got, "rescan .") || !slices.Contains(got, "attributes link0") {
			t.Errorf("a change of a file with very many names: %q", got)
		}

		s.does(tree.Remove("w/secret"))
		w.has("removed secret")
		s.ok(s.asks(func(ctx context.Context, a adminpb.AdminClient) error {
			return errorOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/w/secret")}}))
		}))
		w.has()
		s.watch(root, "w", old).has("rescan . gap")

		sub := s.watch(stranger, "w/tree/sub", client.EventQuery{})
		s.does(tree.Remove("w/tree/sub/f"), tree.Remove("w/tree/sub"))
		sub.has("removed f", "removed .", dfs.ENOENT.Error())
		if _, err := sub.Next(); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a removed folder: %v", err)
		}
	})
}

func TestWatchEndsWhenAJobBeginsToRemoveItsFolder(t *testing.T) {
	withScene(t, Options{Masters: 3, Lag: 5 * time.Millisecond}, func(t *testing.T, s scene) {
		s.does(s.tree.MkdirAll("w"+strings.Repeat("/d", 100), 0o755))
		w := s.watch(root, "w", client.EventQuery{})
		id := s.startTree("/", removalOf("w"))
		if got := w.all(); got[0] != "removed ." || got[len(got)-1] != dfs.ENOENT.Error() || len(got) > 100 {
			t.Errorf("while the job runs: %d events, %.30q", len(got), got)
		}
		s.jobIs(id, "done")
	})
}

func TestLongPathsAndManyEventsComeInPages(t *testing.T) {
	withScene(t, Options{}, func(t *testing.T, s scene) {
		w := s.watch(root, "w", client.EventQuery{Kinds: feedNames})
		u, name := user{t, "writer", s.writer}, strings.Repeat("n", dfs.NameMax)
		var want []string
		dir, path := s.ino("w"), ""
		for len(path)+len(name) < dfs.PathMax {
			dir, want = u.mkdir(dir, name), append(want, "created "+path+name)
			path += name + "/"
		}
		u.create(u.mkdir(dir, name), "too deep")
		want = append(want, "rescan "+path[:len(path)-1])
		for i := range 1000 {
			s.ok(s.touch(fmt.Sprint("w/", i)))
			want = append(want, fmt.Sprint("created ", i))
		}
		s.does()
		if got := slices.Compact(w.all()); !slices.Equal(got, want) { // each page may have the rescan
			t.Errorf("%d events, want %d:\n%.20q", len(got), len(want), got[:min(len(got), 30)])
		}
	})
}

func TestWatcherIsPromptAndCausesNoRecall(t *testing.T) {
	withScene(t, Options{Masters: 3}, func(t *testing.T, s scene) {
		w, err := files.As(t.Context(), s.reader, root).Watch("w", client.EventQuery{Kinds: client.Closed})
		s.ok(err)
		s.does(s.touch("w/first")) // this recalls the lease from the lookup of the folder
		s.ok(errorOf(w.Next()))
		time.Sleep(time.Minute)
		recalls := s.writer.Stats().Recalls + s.reader.Stats().Recalls
		for i := range 20 {
			name := fmt.Sprint("f", i)
			s.ok(s.tree.WriteFile("w/"+name, make([]byte, i%2*4096), 0o644))
			began := time.Now()
			if e, err := w.Next(); err != nil || e.Path != name || time.Since(began) > 200*time.Millisecond {
				t.Errorf("%s: %+v, %v, after %v", name, e, err, time.Since(began))
			}
		}
		if n := s.writer.Stats().Recalls + s.reader.Stats().Recalls - recalls; n > 0 {
			t.Errorf("%d recalls", n)
		}
		own, err := s.tree.Watch("w", client.EventQuery{Others: true, NoWait: true, Kinds: feedNames})
		s.ok(err)
		s.does(s.touch("w/own"), files.As(t.Context(), s.reader, root).Mkdir("w/other", 0o755), s.reader.Sync(t.Context()))
		watch{own, t}.has("created other")
	})
}

func TestFeedNeedsItsFormatLevel(t *testing.T) {
	withScene(t, Options{Level: format.Feed - 1}, func(t *testing.T, s scene) {
		s.does(s.touch("w/early"))
		if _, err := s.tree.Watch("w", client.EventQuery{}); !errors.Is(err, client.ErrNoFeed) {
			t.Fatal(err)
		}
		s.setSetting("format-level", fmt.Sprint(format.Feed))
		time.Sleep(5 * time.Second)
		w := s.watch(root, "w", client.EventQuery{})
		s.does(s.touch("w/f"))
		w.has("created f", "closed f")
	})
}

func TestFileWithoutBacklinksIsARescanOnce(t *testing.T) {
	withScene(t, Options{Level: format.Backlinks - 1}, func(t *testing.T, s scene) {
		s.does(s.tree.MkdirAll("w/old", 0o755), s.touch("w/old/f"))
		s.setSetting("format-level", fmt.Sprint(format.Feed))
		time.Sleep(5 * time.Second)
		w := s.watch(root, "w", client.EventQuery{})
		s.does(s.tree.Mkdir("w/old/new", 0o755), s.tree.Chmod("w/old/f", 0o600))
		w.has("created old/new", "rescan .")
		time.Sleep(5 * time.Second)
		s.does(s.tree.Chmod("w/old/f", 0o644))
		w.has("attributes old/f")
	})
}

func TestEventsOfABucketHaveKeys(t *testing.T) {
	withBucket(t, func(t *testing.T, c *Cluster, g gateway, tree *files.FS) {
		var cursor client.Cursor
		has := func(g gateway, err error, want ...string) (events []*metapb.FeedEvent) {
			t.Helper()
			c.ok(cmp.Or(err, tree.Sync()))
			reply, err := g.Events(t.Context(), client.EventQuery{After: cursor, NoWait: true, Kinds: client.Closed | client.Moved | client.Removed})
			c.ok(err)
			var got []string
			for _, e := range reply.Events {
				got = append(got, fmt.Sprint(client.EventKind(e.Kind), " ", string(e.Name.Path), map[bool]string{true: " marker"}[e.Object.Marker], map[bool]string{true: " old"}[e.Object.Old]))
			}
			if cursor = client.Cursor(reply.Cursor); !slices.Equal(got, want) {
				t.Fatalf("events %q, want %q", got, want)
			}
			return reply.Events
		}
		has(g, nil)
		long := strings.Repeat("x", 300)
		odd := long + "//" + long
		has(g, errors.Join(g.put("a", "1"), g.put("a/b/c", "2"), g.put("d/", ""), g.put(odd, "3"), g.drop(odd), g.drop("a/b/c"), g.drop("d/")),
			"closed a", "closed a/b/c", "closed d/", "closed "+odd, "removed "+odd, "removed a/b/c", "removed d/")
		if e := has(g, g.put("a", "again"), "closed a")[0]; e.Object.Etag != tagOf("again") || e.Size != 5 || !e.Object.Put {
			t.Errorf("a PUT: %v", e)
		}
		if e := has(g, errors.Join(tree.Symlink("a", "link"), tree.Remove("link"), tree.WriteFile("m", []byte("mount"), 0o644)), "closed m")[0]; e.Object.Etag != g.has("m", "mount") || e.Object.Put {
			t.Errorf("a file from a mount: %v", e)
		}
		c.ok(errors.Join(g.put("private", "guess me"), tree.Chmod("private", 0o600)))
		has(g, nil, "closed private")
		if e := has(g.as(stranger), tree.Rename("private", "moved"), "moved moved")[0]; e.Object.Etag == tagOf("guess me") {
			t.Errorf("a user who may not read the object gets its digest: %v", e)
		}

		c.ok(g.SetVersioning(t.Context(), &metapb.Versioning{Status: uint32(object.Enabled)}))
		events := has(g, errors.Join(g.put("v", "1"), g.put("v", "2"), g.drop("v"), g.drop("never"), tree.Remove("m")), "closed v", "closed v", "removed v marker", "removed never marker", "removed m marker")
		first := object.VersionID(events[0].Object.Version)
		if text, err := g.getVersion("v", first); text != "1" {
			t.Errorf("the version of the first event has %q, %v", text, err)
		}
		marker := object.VersionID(events[2].Object.Version)
		has(g, errors.Join(g.Remove(t.Context(), objects.Removal{Key: "v", Version: first}, objects.Removal{Key: "v", Version: marker})...), "removed v old", "removed v old")
		g.has("v", "2")
	})
}
