package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var notifyKills = flag.Int("notify.kills", 0, "takeovers of TestNotifyChangesNothingWhateverIsKilled; 0: 1,000 with -full, else 30")

const eventsWithin = time.Minute // also on a starved machine

// notified makes a folder for the test. It returns it on a mount that changes it, and on one with notify.
func notified(t *testing.T, c *cluster) (a, b string, m *mount) {
	t.Helper()
	name := strings.ReplaceAll(t.Name(), "/", "_")
	a = filepath.Join(c.mount(t).dir, name)
	mkdir(t, a)
	m = c.mount(t, "notify=/"+name)
	must(t, answers(m.dir))
	return a, filepath.Join(m.dir, name), m
}

// inotify watches folders below a top. Its events are text, such as "CREATE a/f", "CREATE a/d/" or "MOVE a/f a/g".
type inotify struct {
	fd     int
	paths  map[int32]string
	cookie uint32 // of the last event
	events []string
}

var inotifyKinds = map[uint32]string{
	unix.IN_CREATE: "CREATE", unix.IN_DELETE: "DELETE", unix.IN_MOVED_FROM: "MOVE", unix.IN_MOVED_TO: "MOVED_TO",
	unix.IN_MODIFY: "MODIFY", unix.IN_ATTRIB: "ATTRIB", unix.IN_CLOSE_WRITE: "CLOSE_WRITE",
}

func newInotify(t *testing.T, top string, paths ...string) *inotify {
	t.Helper()
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	w, mask := &inotify{fd: fd, paths: map[int32]string{}}, uint32(0)
	for kind := range inotifyKinds {
		mask |= kind
	}
	for _, path := range paths {
		wd, err := unix.InotifyAddWatch(fd, filepath.Join(top, path), mask)
		must(t, err)
		w.paths[int32(wd)] = path
	}
	return w
}

// read returns the events since the last take.
func (w *inotify) read() []string {
	buf := make([]byte, 64<<10)
	for n, _ := unix.Read(w.fd, buf); n > 0; n, _ = unix.Read(w.fd, buf) {
		for rest := buf[:n]; len(rest) > 0; {
			var e unix.InotifyEvent
			_, _ = binary.Decode(rest, binary.NativeEndian, &e)
			path := filepath.Join(w.paths[e.Wd], string(bytes.TrimRight(rest[unix.SizeofInotifyEvent:][:e.Len], "\x00")))
			if rest = rest[unix.SizeofInotifyEvent+e.Len:]; e.Mask&unix.IN_ISDIR != 0 {
				path += "/"
			}
			if e.Cookie != 0 && e.Cookie == w.cookie && len(w.events) > 0 {
				w.events[len(w.events)-1] += " " + path
			} else if kind := inotifyKinds[e.Mask&^unix.IN_ISDIR]; kind != "" {
				w.events = append(w.events, kind+" "+path)
			}
			w.cookie = e.Cookie
		}
	}
	return w.events
}

func (w *inotify) take() []string {
	defer func() { w.events = nil }()
	return w.read()
}

// await takes the events as soon as they include the wanted ones.
func (w *inotify) await(t *testing.T, want ...string) []string {
	t.Helper()
	for end := time.Now().Add(eventsWithin); slices.ContainsFunc(want, func(e string) bool { return !slices.Contains(w.read(), e) }); {
		if time.Now().After(end) {
			t.Fatalf("the events are %q, want %q", w.events, want)
		}
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(w.fd), Events: unix.POLLIN}}, 100)
	}
	return w.take()
}

// randomChange returns a change in the folders a and b. It may fail, and then does so on each file system.
func randomChange(r *rand.Rand) func(top string) error {
	pick := func() string {
		return fmt.Sprintf("%c/%s", 'a'+r.IntN(2), []string{"f", "g", "\xff\n", "i"}[r.IntN(4)])
	}
	kind, name, other, mode := r.IntN(13), pick(), pick(), os.FileMode(0o700+r.IntN(0o100))
	if r.IntN(2) == 0 {
		other = name[:2] + other[2:] // in the same folder
	}
	return func(top string) error {
		path := filepath.Join(top, name)
		switch kind {
		case 0, 1, 2:
			return os.WriteFile(path, []byte(other), 0o644)
		case 3:
			return unix.Mkdir(path, 0o755)
		case 4, 5:
			return os.Remove(path)
		case 6, 7, 8, 9, 10:
			return unix.Rename(path, filepath.Join(top, other))
		case 11:
			return os.Chmod(path, mode)
		}
		return os.Symlink("/", path+".link")
	}
}

// asReplayed turns the events of ext4 into those that the manual promises: a rename between folders is a removal and a creation.
func asReplayed(events []string) (want []string) {
	for _, e := range events {
		words := strings.Split(e, " ")
		if words[0] != "MOVE" || words[1][0] == words[2][0] {
			want = append(want, e)
			continue
		}
		from, to := words[1], words[2]
		if want = append(want, "DELETE "+from, "CREATE "+to); !strings.HasSuffix(to, "/") {
			want = append(want, "CLOSE_WRITE "+to)
		}
	}
	return want
}

func TestNotifyRaisesTheEventsOfExt4(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	local := t.TempDir() // the small guest has no loop device. The events come from the kernel's common code
	if _, err := os.Stat("/dev/loop-control"); err == nil {
		local = ext4(t)
	}
	for _, top := range []string{a, local} {
		mkdir(t, top+"/a")
		mkdir(t, top+"/b")
	}
	remote, judge := newInotify(t, b, ".", "a", "b"), newInotify(t, local, "a", "b")
	marks := 0
	// sinceMark returns the events below a and b, once the wanted ones have come, and all that were before a mark.
	sinceMark := func(want []string) []string {
		marks++
		mark := fmt.Sprint("mark", marks)
		must(t, writeSynced(filepath.Join(a, mark), nil))
		return slices.DeleteFunc(remote.await(t, append(want, "CREATE "+mark)...), func(e string) bool {
			return !strings.Contains(e, "/") || strings.HasSuffix(e, " a/") || strings.HasSuffix(e, " b/")
		})
	}
	r, steps := rand.New(rand.NewPCG(*callsSeed, 0)), 150
	if *full {
		steps = 3000
	}
	step := func() {
		change := randomChange(r)
		got := change(a)
		// A child of another test would keep the file open until its exec, and so move CLOSE_WRITE into a later step.
		syscall.ForkLock.RLock()
		want := change(local)
		syscall.ForkLock.RUnlock()
		if (got == nil) != (want == nil) {
			t.Fatalf("dfs says %v, ext4 %v", got, want)
		}
	}
	set := func(events []string) []string { return slices.Compact(slices.Sorted(slices.Values(events))) }
	kinds := map[string]int{}
	for i := range steps {
		step()
		want := asReplayed(judge.take())
		if got := sinceMark(want); !slices.Equal(set(got), set(want)) {
			t.Errorf("step %d: the events are %q, ext4 has %q", i, got, want)
		}
		for _, e := range want {
			kinds[strings.Fields(e)[0]]++
		}
	}
	if t.Logf("step by step: %v", kinds); len(kinds) != len(inotifyKinds)-1 { // MOVED_TO is part of MOVE
		t.Errorf("the program has caused only %v", kinds)
	}

	// Without pauses a mount merges writes. The changes of names keep their order.
	for range 3 * steps {
		step()
	}
	ofNames := func(events []string) []string {
		return slices.DeleteFunc(events, func(e string) bool {
			return !slices.Contains([]string{"CREATE", "DELETE", "MOVE"}, strings.Fields(e)[0])
		})
	}
	want := ofNames(asReplayed(judge.take()))
	if got := ofNames(sinceMark(nil)); !slices.Equal(got, want) {
		t.Errorf("at full speed the events are\n%q, ext4 has\n%q", got, want)
	}
}

// holdBack keeps the child of a mount from its next call, so that programs get ahead of the events.
func holdBack(t *testing.T, m *mount, w *inotify, a string) (release func()) {
	t.Helper()
	must(t, writeSynced(a+"/wake", []byte("up")))
	w.await(t, "CLOSE_WRITE wake")
	child := childOf(m.worker())
	if child == 0 {
		t.Fatal("the mount has no child")
	}
	must(t, unix.Kill(child, unix.SIGSTOP))
	must(t, eventually(eventsWithin, "the child to stop", func() error { return unless(stopped(child), "it runs") }))
	return func() { must(t, unix.Kill(child, unix.SIGCONT)) }
}

func unless(so bool, format string, args ...any) error {
	if so {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func mountOn(t *testing.T, source, target, kind string, flags uintptr) {
	t.Helper()
	must(t, unix.Mount(source, target, kind, flags, ""))
	t.Cleanup(func() { _ = unix.Unmount(target, unix.MNT_DETACH) })
}

func TestNotifyLeavesNamesInUseAlone(t *testing.T) {
	t.Parallel()
	a, b, m := notified(t, shared.get(t))
	w, outside := newInotify(t, b, "."), filepath.Join(t.TempDir(), "outside")
	must(t, os.WriteFile(outside, []byte("outside"), 0o644))
	before, err := os.Stat(outside)
	must(t, err)

	release := holdBack(t, m, w, a)
	for _, name := range []string{"open", "covered", "listed", "again", "temporary"} {
		must(t, writeSynced(filepath.Join(a, name), []byte(name)))
	}
	must(t, errors.Join(os.Remove(a+"/again"), writeSynced(a+"/again", nil), os.Rename(a+"/temporary", a+"/saved"), os.MkdirAll(a+"/point/below", 0o755)))
	_, err = os.ReadDir(b)
	must(t, err)
	held := map[string]*os.File{}
	for _, name := range []string{"open", "again", "saved", "point"} {
		held[name], err = os.Open(filepath.Join(b, name))
		must(t, err)
		defer held[name].Close()
	}
	mountOn(t, "tmpfs", b+"/point/below", "tmpfs", 0)
	mountOn(t, outside, b+"/covered", "", unix.MS_BIND)
	release()

	got := w.await(t, "CREATE listed", "CLOSE_WRITE listed", "ATTRIB open", "CLOSE_WRITE open", "CLOSE_WRITE covered", "CLOSE_WRITE again",
		"DELETE temporary", "MODIFY saved", "CLOSE_WRITE saved", "ATTRIB point/")
	if slices.Contains(got, "DELETE again") {
		t.Errorf("a name that exists again was removed: %q", got)
	}
	for name, f := range held {
		if path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd())); path != filepath.Join(b, name) {
			t.Errorf("the descriptor of %s leads to %q, %v", name, path, err)
		}
	}
	if after, err := os.Stat(outside); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("a call has reached the file behind a mount point: %v, %v", after, err)
	}

	// The mounts go along with a folder that moves.
	must(t, os.Rename(a+"/point", a+"/moved"))
	w.await(t, "DELETE point/", "ATTRIB moved/")
	for _, point := range []string{b + "/moved/below", b + "/covered"} {
		if !mounted(point) {
			t.Errorf("%s is no longer mounted", point)
		}
		must(t, unix.Unmount(point, 0))
	}
}

func TestNotifyReachesWatchesOnFilesAndKeepsProgramsRunning(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	folder := newInotify(t, b, ".")
	must(t, writeSynced(a+"/config", []byte("1")))
	folder.await(t, "CLOSE_WRITE config")

	file := newInotify(t, b, "config")
	f, err := os.OpenFile(a+"/config", os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	_, err = f.WriteString("2")
	must(t, errors.Join(err, f.Sync(), os.Mkdir(a+"/mark", 0o755)))
	folder.await(t, "CREATE mark/")
	if got := file.await(t, "MODIFY config"); slices.Contains(got, "CLOSE_WRITE config") {
		t.Errorf("the file is still open: %q", got)
	}
	must(t, f.Close())
	file.await(t, "CLOSE_WRITE config")
	must(t, errors.Join(writeSynced(a+"/new", []byte("3")), os.Rename(a+"/new", a+"/config")))
	file.await(t, "ATTRIB config")
	folder.await(t, "MOVE new config")

	// The child opens the file for writing, which would fail a start with ETXTBSY.
	script := []byte("#!/bin/sh\n")
	must(t, os.WriteFile(a+"/run", script, 0o755))
	l := &load{stop: make(chan struct{})}
	l.run(t, "rewrites", func(int) error {
		f, err := os.OpenFile(a+"/run", os.O_WRONLY, 0)
		if err == nil {
			_, err = f.Write(script)
			err = errors.Join(err, f.Sync(), f.Close())
		}
		return err
	})
	defer l.end()
	for range 50 {
		must(t, exec.Command(b+"/run").Run())
	}
	folder.await(t, "CLOSE_WRITE run")
}

// The folders of the option are paths, which may be missing, removed and replaced.
func TestNotifyFollowsItsFolders(t *testing.T) {
	t.Parallel()
	a := folder(t)
	name := filepath.Base(a)
	m := shared.get(t).mount(t, "path=/"+name, "notify=in/", "notify=/deep/in")
	must(t, answers(m.dir))
	top := newInotify(t, m.dir, ".")
	for range 2 {
		mkdir(t, a+"/other")
		mkdir(t, a+"/in")
		if got := top.await(t, "CREATE in/"); slices.Contains(got, "CREATE other/") {
			t.Errorf("events outside the folders: %q", got)
		}
		must(t, os.MkdirAll(a+"/deep/in", 0o755))
		w := newInotify(t, m.dir, "in", "deep/in")
		must(t, errors.Join(os.WriteFile(m.dir+"/in/own", nil, 0o644), writeSynced(a+"/in/f", nil), writeSynced(a+"/deep/in/f", nil)))
		if got := w.await(t, "CLOSE_WRITE in/f", "CLOSE_WRITE deep/in/f"); len(slices.DeleteFunc(got, func(e string) bool { return e != "CLOSE_WRITE in/own" })) != 1 {
			t.Errorf("the mount's own change was replayed")
		}
		must(t, errors.Join(os.RemoveAll(a+"/in"), os.RemoveAll(a+"/deep"), os.Remove(a+"/other")))
		top.await(t, "DELETE in/")
	}

	// A deployment replaces a folder above that of the option.
	swapped := shared.get(t).mount(t, "path=/"+name, "notify=/app/src")
	for range 2 {
		must(t, errors.Join(os.MkdirAll(a+"/new/src", 0o755), os.RemoveAll(a+"/old")))
		_ = os.Rename(a+"/app", a+"/old") // at first there is none
		must(t, os.Rename(a+"/new", a+"/app"))
		w := newInotify(t, swapped.dir, "app/src")
		must(t, writeSynced(a+"/app/src/f", nil))
		_ = os.Mkdir(a+"/old/src/wake", 0o755) // spares the test the end of a long poll
		w.await(t, "CLOSE_WRITE app/src/f")
	}

	// umount(8) succeeds while events flow.
	mkdir(t, a+"/in")
	top.await(t, "CREATE in/")
	w := newInotify(t, m.dir, "in")
	l := &load{stop: make(chan struct{})}
	l.run(t, "creates", func(i int) error { return os.Mkdir(fmt.Sprint(a, "/in/", i), 0o755) })
	defer l.end()
	w.await(t, "CREATE in/100/")
	child := childOf(m.worker())
	must(t, m.umount(eventsWithin))
	must(t, eventually(eventsWithin, "the child to end", func() error { return unless(child != 0 && unix.Kill(child, 0) != nil, "it is process %d", child) }))
}

// inChange reports whether a thread of a process waits for the reply to a request that would destroy a name.
func inChange(pid int) bool {
	time.Sleep(300 * time.Microsecond) // until it has sent its next request
	stacks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stack", pid))
	return slices.ContainsFunc(stacks, func(path string) bool {
		text, _ := os.ReadFile(path)
		return bytes.Contains(text, []byte("fuse_unlink")) || bytes.Contains(text, []byte("fuse_rename"))
	})
}

// takeRequest reads the next request of a stopped worker, as the worker may do just before it dies. No signal ends that call any
// more, and the next worker gets it. It reports whether the request changes a name.
func takeRequest(t *testing.T, worker int) bool {
	t.Helper()
	const connection = 5 // the descriptor in a worker that has taken over
	var name unix.Utsname
	var major, minor int
	must(t, unix.Uname(&name))
	_, _ = fmt.Sscanf(string(name.Release[:]), "%d.%d", &major, &minor)
	to, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", worker, connection))
	if major*100+minor < 609 || to != "/dev/fuse" { // an older kernel would not send it again
		return false
	}
	if eventually(time.Second, "the worker to stop", func() error { return unless(stopped(worker), "it runs") }) != nil {
		return false
	}
	process, err := unix.PidfdOpen(worker, 0)
	must(t, err)
	defer unix.Close(process)
	fd, err := unix.PidfdGetfd(process, connection, 0)
	must(t, err)
	defer unix.Close(fd)
	if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 20); n != 1 {
		return false
	}
	request := make([]byte, 2<<20)
	_, err = unix.Read(fd, request)
	const mknod, rmdir, rename2 = 8, 11, 45
	op := binary.NativeEndian.Uint32(request[4:])
	return err == nil && (op >= mknod && op <= rmdir || op == rename2)
}

// Each name that is removed or renamed here exists again by the time of its replay. So a replayed call that took effect would
// destroy a file, or bring a removed one back.
func TestNotifyChangesNothingWhateverIsKilled(t *testing.T) {
	t.Parallel()
	kills := *notifyKills
	if kills == 0 {
		kills = map[bool]int{false: 30, true: 1000}[*full]
	}
	a, b, m := notified(t, newCluster(t, options{masters: 1}))
	must(t, os.MkdirAll(a+"/point/below", 0o755))
	mountOn(t, "tmpfs", b+"/point/below", "tmpfs", 0)
	w := newInotify(t, b, ".")

	want, midway, resent := map[string]string{}, 0, 0
	var slowest atomic.Int64
	change := func(err error, began time.Time) {
		t.Helper()
		must(t, err)
		slowest.Store(max(slowest.Load(), int64(time.Since(began))))
	}
	r := rand.New(rand.NewPCG(1, 2))
	for i := range kills {
		round, release := fmt.Sprint(i), holdBack(t, m, w, a) // else the replays would keep up
		for _, name := range []string{"f", "g", "h"} {
			path, began := filepath.Join(a, name+round), time.Now()
			change(errors.Join(os.WriteFile(path, nil, 0o644), os.Remove(path), os.WriteFile(path, nil, 0o644), os.Rename(path, path+"-gone"),
				os.Remove(path+"-gone"), os.Mkdir(path, 0o755), os.Remove(path), os.WriteFile(path, []byte(round), 0o644)), began)
			want[name+round] = round
			if old := name + fmt.Sprint(i-3); i >= 3 {
				must(t, os.Remove(filepath.Join(a, old)))
				delete(want, old)
			}
		}
		must(t, errors.Join(os.Rename(a+"/point", a+"/away"), os.Rename(a+"/away", a+"/point"), os.Mkdir(a+"/end"+round, 0o755)))
		dir, err := os.Open(a)
		must(t, err)
		must(t, errors.Join(dir.Sync(), dir.Close()))

		// The signal comes after some of the 27 changes of names, and if possible in the middle of one.
		worker := m.worker()
		release()
		for skip, end := 1+r.IntN(5), time.Now().Add(eventsWithin); len(w.read()) < skip && time.Now().Before(end); {
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(w.fd), Events: unix.POLLIN}}, 100)
		}
		child := childOf(worker)
		for try := 0; try < 200 && !slices.Contains(w.read(), "CREATE end"+round+"/"); try++ {
			if must(t, unix.Kill(worker, unix.SIGSTOP)); inChange(child) {
				if midway++; i%5 != 4 && takeRequest(t, worker) {
					resent++
				}
				break
			}
			must(t, unix.Kill(worker, unix.SIGCONT))
			time.Sleep(time.Duration(r.IntN(50)) * time.Microsecond)
		}
		if i%5 == 3 && child != 0 {
			_ = unix.Kill(child, unix.SIGKILL)
		}
		must(t, unix.Kill(worker, map[bool]unix.Signal{false: unix.SIGKILL, true: unix.SIGHUP}[i%5 == 4]))
		_ = unix.Kill(worker, unix.SIGCONT)
		must(t, eventually(eventsWithin, "the next worker", func() error { return unless(!slices.Contains([]int{0, worker}, m.worker()), "there is none") }))

		w.await(t, "CREATE end"+round+"/") // no event is lost, and the next worker has answered the last child
		must(t, os.Remove(a+"/end"+round))
		entries, err := os.ReadDir(a)
		must(t, err)
		got := map[string]string{}
		for _, e := range entries {
			if text, _ := os.ReadFile(filepath.Join(a, e.Name())); e.Name() != "point" && e.Name() != "wake" {
				got[e.Name()] = string(text)
			}
		}
		if !maps.Equal(got, want) || !mounted(b+"/point/below") {
			t.Fatalf("after takeover %d the folder has %v, want %v; the mount below is there: %v", i, got, want, mounted(b+"/point/below"))
		}
	}
	t.Logf("%d takeovers, %d of them in a replayed removal or rename, %d with that very request sent again; eight changes took %v at most", kills, midway, resent, time.Duration(slowest.Load()))
}
