package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Folders go through a queue, and each step is another mount's.
func TestFolderThatAnotherMountHasMovedCanBeMovedOn(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	stages := []string{"new", "running", "done", "new", "done", "running", "new"}
	for _, stage := range stages {
		mkdir(t, filepath.Join(a, stage))
	}
	for i, name := range []string{"unused", "open"} {
		mkdir(t, filepath.Join(a, "new", name, "below"))
		f, err := os.Open(filepath.Join(b, "new", name, "below"))
		must(t, err)
		defer f.Close()
		if i == 0 {
			must(t, f.Close())
		}
		for step := range len(stages) - 1 {
			dir := []string{a, b}[step%2]
			if err := unix.Rename(filepath.Join(dir, stages[step], name), filepath.Join(dir, stages[step+1], name)); err != nil {
				t.Fatalf("%s, step %d: %v", name, step, err)
			}
		}
		must(t, unix.Access(filepath.Join(b, "new", name, "below"), unix.F_OK))
		if path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd())); i == 1 && (err != nil || path != f.Name()) {
			t.Errorf("the open folder is at %q, %v", path, err)
		}
	}
	// Source and target have both been moved.
	mkdir(t, filepath.Join(b, "done", "other"))
	for _, dir := range []string{a, b, a, b} {
		must(t, unix.Renameat2(unix.AT_FDCWD, filepath.Join(dir, "new", "open"), unix.AT_FDCWD, filepath.Join(dir, "done", "other"), unix.RENAME_EXCHANGE))
	}
	for _, dir := range []string{a, b} {
		must(t, unix.Access(filepath.Join(dir, "new", "open", "below"), unix.F_OK))
	}
	if *full {
		walkBesideRenames(t, a, b)
	}
}

// Beside other renames the kernel cannot move the folders below a moved one either. One walk in ten meets that.
func walkBesideRenames(t *testing.T, a, b string) {
	spin(t, 2, func(i int) error {
		name := fmt.Sprint("file", i)
		return errors.Join(os.WriteFile(filepath.Join(a, name), nil, 0o644), unix.Rename(filepath.Join(b, name), filepath.Join(b, "running", name)))
	})
	for i, from, to := 0, "new", "done"; i < 100; i, from, to = i+1, to, from {
		must(t, unix.Rename(filepath.Join(a, from, "open"), filepath.Join(a, to, "open")))
		must(t, unix.Access(filepath.Join(b, to, "open", "below"), unix.F_OK))
	}
}

// The kernel cannot move a folder while a program changes the folder that it was in, and it does not repeat these calls.
func TestNameOfAMovedFolderIsTaken(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	mkdir(t, a+"/from")
	mkdir(t, a+"/to")
	must(t, os.WriteFile(a+"/file", nil, 0o644))
	spin(t, 1, func(int) error { return errors.Join(unix.Mkdir(a+"/from/busy", 0o755), unix.Rmdir(a+"/from/busy")) })
	for call, create := range map[string]func(string) error{
		"mkdir":   func(name string) error { return unix.Mkdir(name+"/", 0o755) },
		"mknod":   func(name string) error { return unix.Mkfifo(name, 0o644) },
		"link":    func(name string) error { return unix.Link(a+"/file", name) },
		"symlink": func(name string) error { return unix.Symlink("file", name) },
	} {
		for round := range 10 {
			from, to := fmt.Sprint("/from/", call, round), fmt.Sprint("/to/", call, round)
			mkdir(t, a+from+"/below")
			must(t, unix.Rename(b+from, b+to))
			if err := create(a + to); !errors.Is(err, unix.EEXIST) {
				t.Errorf("%s, round %d: %v, want EEXIST", call, round, err)
			}
			must(t, unix.Access(a+to+"/below", unix.F_OK))
		}
	}
}

// The kernel must not find one inode at source and target, and report success by itself.
func TestSameRenameOnTwoMountsHasOneWinner(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	// both returns how many calls succeed.
	both := func(times int, from, to string, flags uint) int {
		var done atomic.Int32
		var wg sync.WaitGroup
		for _, dir := range []string{a, b} {
			wg.Go(func() {
				for range times {
					switch err := unix.Renameat2(unix.AT_FDCWD, dir+"/"+from, unix.AT_FDCWD, dir+"/"+to, flags); {
					case err == nil:
						done.Add(1)
					case !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE):
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		return int(done.Load())
	}
	for round := range 30 {
		x, y, z := fmt.Sprint("x", round), fmt.Sprint("y", round), fmt.Sprint("z", round)
		must(t, os.WriteFile(filepath.Join(a, x), nil, 0o644))
		mkdir(t, filepath.Join(b, y))
		exchanges := both(3, x, y, unix.RENAME_EXCHANGE)
		if st, err := os.Stat(filepath.Join(a, x)); err != nil || st.IsDir() != (exchanges%2 == 1) {
			t.Fatalf("round %d: one of %d exchanges is lost: %v", round, exchanges, err)
		}
		if winners := both(1, x, z, 0); winners != 1 {
			t.Fatalf("round %d: the rename has %d winners", round, winners)
		}
	}
}

func TestFolderThatAnotherMountHasRemovedIsEmpty(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	name := filepath.Join(c.mount(t).dir, "removed")
	mkdir(t, name)
	f, err := os.Open(name)
	must(t, err)
	defer f.Close()
	b := c.mount(t)
	must(t, unix.Rmdir(filepath.Join(b.dir, "removed")))
	must(t, b.umount(time.Minute))
	must(t, eventually(time.Minute, "the masters to free the folder", func() error {
		if s, err := c.status(time.Minute); err != nil || s.Orphans > 0 {
			return fmt.Errorf("%d orphans, %w", s.Orphans, err)
		}
		return nil
	}))
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil || st.Nlink != 0 || st.Mode != unix.S_IFDIR|0o755 {
		t.Errorf("fstat: mode %o, %d links, %v", st.Mode, st.Nlink, err)
	}
	_, listed := unix.Getdents(int(f.Fd()), make([]byte, 1024))
	if made := unix.Mkdirat(int(f.Fd()), "new", 0o755); !errors.Is(listed, unix.ENOENT) || !errors.Is(made, unix.ENOENT) {
		t.Errorf("getdents: %v; mkdir: %v; want ENOENT", listed, made)
	}
}

func TestLookupThatTimesOutKeepsTheMountsBelow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	a, b := c.mount(t, "op-timeout=1s"), c.mount(t)
	folder, file := filepath.Join(a.dir, "app", "data"), filepath.Join(a.dir, "app", "config")
	mkdir(t, folder)
	must(t, os.WriteFile(file, nil, 0o644))
	must(t, unix.Mount("t", folder, "tmpfs", 0, ""))
	defer func() { _ = unix.Unmount(folder, unix.MNT_DETACH) }()
	must(t, unix.Mount(b.log, file, "", unix.MS_BIND, ""))
	defer func() { _ = unix.Unmount(file, unix.MNT_DETACH) }()
	failedLookups := func() string {
		return string(regexp.MustCompile(`errors_total\{op="lookup"\} \d+`).Find(a.metrics(t)))
	}
	runtime.LockOSThread()
	for _, name := range []string{folder, file} {
		// The mount then has the attributes of app, and not those of the name.
		must(t, eventually(time.Minute, "a lookup that fails", func() error {
			var st unix.Stat_t
			if err := errors.Join(os.Chmod(filepath.Join(b.dir, "app", filepath.Base(name)), 0o755), os.Chmod(filepath.Join(b.dir, "app"), 0o755), unix.Stat(a.dir+"/app/.", &st)); err != nil {
				return err
			}
			before := failedLookups()
			c.pause(t)
			_, err := os.Stat(name) // it repeats an interrupted call
			c.resume(t)
			if err != nil && !errors.Is(err, unix.ETIMEDOUT) && !errors.Is(err, unix.ENOMEM) {
				t.Fatalf("stat of %s: %v", name, err)
			}
			if err == nil || failedLookups() == before {
				return errors.Join(errors.New("none has failed"), err)
			}
			return nil
		}))
		if !mounted(name) {
			t.Errorf("%s is no longer mounted", name)
		}
	}
}
