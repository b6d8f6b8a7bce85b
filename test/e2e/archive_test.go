package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// packedTree makes files and folders of several sizes, modes, owners and times. exact adds what only tar and
// rsync restore, and unzip does not: parts of seconds, hard links, and the times of symbolic links.
func packedTree(t *testing.T, root string, exact bool) {
	t.Helper()
	files := 120
	if *full {
		files = 20_000
	}
	var folders []string
	for i := range 10 {
		dir := filepath.Join(root, fmt.Sprint("folder ", i), "below")
		mkdir(t, dir)
		folders = append(folders, dir, filepath.Dir(dir))
	}
	modes := []os.FileMode{0o644, 0o600, 0o755, 0o444, 0o640, 0o777}
	at := func(i int) unix.Timespec {
		ts := unix.Timespec{Sec: 1_000_000_000 + int64(i)*7919}
		if exact {
			ts.Nsec = int64(i) * 3_000_017 % 1e9
		}
		return ts
	}
	set := func(path string, i int) {
		t.Helper()
		times := []unix.Timespec{at(i), at(i)}
		must(t, errors.Join(os.Lchown(path, i%5*1000, i%3*100), unix.UtimesNanoAt(unix.AT_FDCWD, path, times, unix.AT_SYMLINK_NOFOLLOW)))
	}
	for i := range files {
		dir := folders[i%len(folders)]
		path := filepath.Join(dir, fmt.Sprint("file-ä-", i))
		must(t, os.WriteFile(path, random([]int{0, 1, 137, 4096, 5000, 70_000}[i%6], uint64(i)), 0o600))
		must(t, os.Chmod(path, modes[i%len(modes)]))
		if exact && i%10 == 0 {
			must(t, os.Link(path, path+" again"))
		}
		set(path, i)
		if exact && i%10 == 5 {
			must(t, os.Symlink(fmt.Sprint("../file ", i), path+" link"))
			set(path+" link", i+1)
		}
	}
	for i, dir := range folders { // subfolders come first
		must(t, os.Chmod(dir, []os.FileMode{0o755, 0o750 | os.ModeSetgid, 0o777 | os.ModeSticky}[i%3]))
		set(dir, 100+i)
	}
}

// TestArchivesAreUnpackedExactly unpacks and copies trees with tar, rsync and unzip, and compares every
// byte, time, mode, owner and link: on the mount, on another one, and copied back to the local disk.
func TestArchivesAreUnpackedExactly(t *testing.T) {
	t.Parallel() // it mostly waits
	tool(t, "tar", "tar")
	tool(t, "rsync", "rsync")
	tool(t, "zip", "zip")
	tool(t, "unzip", "unzip")
	c := shared.get(t)
	m, other := c.mount(t), c.mount(t)
	local := t.TempDir()
	exact, whole := filepath.Join(local, "exact"), filepath.Join(local, "whole")
	packedTree(t, exact, true)
	packedTree(t, whole, false)
	command(t, exact, "tar", "-c", "--format=posix", "-f", filepath.Join(local, "a.tar"), ".")
	command(t, whole, "zip", "-q", "-r", "-y", filepath.Join(local, "a.zip"), ".")
	for _, program := range []struct {
		source string
		words  []string
	}{
		{exact, []string{"tar", "-x", "-p", "--same-owner", "-f", filepath.Join(local, "a.tar")}},
		{exact, []string{"rsync", "-a", "-H", exact + "/", "./"}},
		{whole, []string{"unzip", "-q", "-X", "-K", filepath.Join(local, "a.zip")}},
	} {
		name := program.words[0]
		t.Run(name, func(t *testing.T) {
			want := manifest(t, program.source)
			dir, there, back := filepath.Join(m.dir, "unpacked", name), filepath.Join(other.dir, "unpacked", name), filepath.Join(local, "back-"+name)
			mkdir(t, dir)
			start := time.Now()
			command(t, dir, program.words[0], program.words[1:]...)
			t.Logf("%d names in %v", len(want), time.Since(start).Round(time.Millisecond))
			sameManifest(t, "on the mount", want, manifest(t, dir))
			sameManifest(t, "on another mount", want, manifest(t, there))
			command(t, "/", "rsync", "-a", "-H", there+"/", back+"/")
			sameManifest(t, "copied back", want, manifest(t, back))
		})
	}
	must(t, os.RemoveAll(filepath.Join(m.dir, "unpacked")))
}

func sameManifest(t *testing.T, where string, want, got []string) {
	t.Helper()
	missing, more := without(want, got), without(got, want)
	if len(missing)+len(more) > 0 {
		t.Errorf("%s: %d names differ; want\n%s\ngot\n%s", where, max(len(missing), len(more)),
			strings.Join(missing[:min(3, len(missing))], "\n"), strings.Join(more[:min(3, len(more))], "\n"))
	}
}
