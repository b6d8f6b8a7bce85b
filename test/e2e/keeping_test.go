package e2e

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// do runs the dfs tool, which must succeed.
func (c *cluster) do(t *testing.T, args ...string) string {
	t.Helper()
	out, code := c.admin(t, args...)
	if code != 0 {
		t.Fatalf("dfs %v: exit code %d: %s", args, code, out)
	}
	return out
}

// asUser runs the dfs tool as a user without a certificate.
func (c *cluster) asUser(dir string, args ...string) (string, error) {
	cmd := exec.Command(filepath.Join(binaries, "dfs"), args...)
	cmd.Dir, cmd.Env = dir, append(certificatesIn(c.dir), "HOME=/nonexistent")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: siteOwner, Gid: siteOwner}}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

const siteOwner = 1000

// site makes a tree with all kinds of inodes, for one user.
func site(t *testing.T, top string) {
	t.Helper()
	for i := range 60 {
		dir := filepath.Join(top, fmt.Sprint("d", i%4), fmt.Sprint("e", i%3))
		must(t, os.MkdirAll(dir, 0o755))
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint("f ", i)), []byte(strings.Repeat(fmt.Sprint(i), i*i*20)), 0o644))
	}
	must(t, os.WriteFile(filepath.Join(top, "index.html"), []byte("first"), 0o640))
	must(t, os.Mkdir(filepath.Join(top, "empty"), 0o750))
	must(t, os.Symlink("index.html", filepath.Join(top, "link")))
	must(t, unix.Mkfifo(filepath.Join(top, "pipe"), 0o600))
	must(t, unix.Setxattr(filepath.Join(top, "index.html"), "user.note", []byte("kept"), 0))
	command(t, "/", "chown", "-hR", fmt.Sprintf("%d:%d", siteOwner, siteOwner), top)
}

func sameTree(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s has\n%s\nand lacks\n%s", what, strings.Join(without(got, want), "\n"), strings.Join(without(want, got), "\n"))
	}
}

func contains(t *testing.T, out string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(out, part) {
			t.Errorf("want %q in:\n%s", part, out)
		}
	}
}

// A program rewrites all files with noise, and one command brings the tree back.
func TestTreeComesBackFromASnapshot(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--secure"}})
	a, b := c.mount(t), c.mount(t)
	top, there := filepath.Join(a.dir, "site"), filepath.Join(b.dir, "site")
	site(t, top)
	must(t, os.Link(filepath.Join(top, "index.html"), filepath.Join(top, "d1", "second name")))
	command(t, top, tool(t, "sqlite3", "sqlite3"), "db", "create table t(x); insert into t values (42)")
	want := manifest(t, top)
	c.do(t, "snapshot", "create", "good")
	old := filepath.Join(there, ".snapshots", "good")
	sameTree(t, "the snapshot", manifest(t, old), want)
	contains(t, command(t, old, "sqlite3", "-readonly", "db", "pragma integrity_check; select x from t"), "ok\n42")

	must(t, filepath.WalkDir(top, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		err = os.WriteFile(path, fmt.Append(nil, rand.Uint64()), 0)
		if rand.IntN(2) == 0 && e.Name() != "index.html" {
			err = errors.Join(err, os.Rename(path, path+".locked"))
		}
		return err
	}))
	must(t, os.WriteFile(filepath.Join(top, "PAY"), nil, 0o644))
	must(t, os.Mkdir(filepath.Join(a.dir, ".snapshots", "bad"), 0o755))
	if err := os.WriteFile(filepath.Join(old, "index.html"), nil, 0); !errors.Is(err, unix.EROFS) {
		t.Errorf("a write into a snapshot: %v", err)
	}
	if target, err := os.Readlink(filepath.Join(there, ".snapshots", "@now")); target != "bad" {
		t.Errorf("@now leads to %q: %v", target, err)
	}
	contains(t, c.do(t, "snapshot", "diff", top, "--since", "good"), "PAY", "added", "index.html", "changed", "removed")
	out, err := c.asUser(there, "log", "index.html")
	must(t, err)
	contains(t, out, ".dfs-snapshots/good/index.html", "5 B")
	command(t, there, "cp", ".snapshots/good/index.html", "index.html")
	if text, err := os.ReadFile(filepath.Join(top, "index.html")); string(text) != "first" {
		t.Errorf("the copy has %q: %v", text, err)
	}
	sameTree(t, "the mount of the snapshot", manifest(t, c.mount(t, "at=good", "path=/site").dir), want)

	noise := manifest(t, there)
	out = c.do(t, "snapshot", "restore", top, "--at", "good", "--yes")
	sameTree(t, "the restored tree", manifest(t, top), want)
	sameTree(t, "the restored tree on another mount", manifest(t, there), want)
	sameTree(t, "the state before the restore", manifest(t, filepath.Join(top, ".snapshots", strings.Fields(out)[6])), noise)

	c.do(t, "purge", filepath.Join(top, "index.html"), "--yes")
	if _, err := os.Stat(filepath.Join(a.dir, ".snapshots", "good", "site", "d1", "second name")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the other name of the purged file: %v", err)
	}
	if err := unix.Rmdir(filepath.Join(a.dir, ".snapshots", "bad")); !errors.Is(err, unix.EPERM) {
		t.Errorf("root removes a snapshot through a mount on a master's machine: %v", err)
	}
	c.do(t, "snapshot", "remove", "good", "--yes")
	if _, err := os.Stat(old); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the removed snapshot: %v", err)
	}
	c.do(t, "check")
}

// The snapshots come while a program moves money between rows. SQLite recovers a copy as after a power cut.
func TestSQLiteIsWholeInASnapshot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	a, b := c.mount(t), c.mount(t)
	sqlite := tool(t, "sqlite3", "sqlite3")
	for _, mode := range []string{"delete", "wal"} {
		top := filepath.Join(a.dir, mode)
		mkdir(t, top)
		command(t, top, sqlite, "db", "pragma journal_mode="+mode+"; create table t(money, note); create table moves(x)")
		writer := exec.Command(sqlite, filepath.Join(top, "db"))
		input, err := writer.StdinPipe()
		must(t, err)
		output, err := writer.StdoutPipe()
		must(t, err)
		must(t, writer.Start())
		const move = "begin; insert into t values (1, randomblob(5000)), (-1, randomblob(5000)); insert into moves values (1); commit;\n"
		const rounds = 4
		for i := range rounds {
			// The snapshot has at least the moves before the answer. The rest of them are under way.
			_, err := fmt.Fprint(input, move, "select 1;\n", strings.Repeat(move, 100))
			must(t, err)
			_, err = io.ReadFull(output, make([]byte, len("1\n")))
			must(t, err)
			c.do(t, "snapshot", "create", fmt.Sprint(mode, i))
		}
		must(t, errors.Join(input.Close(), writer.Wait()))
		for i := range rounds {
			name := fmt.Sprint(mode, i)
			command(t, b.dir, "cp", "-r", filepath.Join(mode, ".dfs-snapshots", name), name)
			check := fmt.Sprintf("pragma integrity_check; select sum(money), count(*) = 2 * (select count(*) from moves), count(*) > %d from t", 2*101*i)
			contains(t, command(t, filepath.Join(b.dir, name), sqlite, "db", check), "ok\n0|1|1")
		}
	}
}

func TestUserGetsATreeBackFromTheTrash(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--secure"}})
	a, b := c.mount(t), c.mount(t)
	home, there := filepath.Join(a.dir, "home"), filepath.Join(b.dir, "home")
	site(t, filepath.Join(home, "site"))
	must(t, os.Chown(home, siteOwner, siteOwner))
	c.do(t, "trash", "set", home, "7 days", "--all")
	files := func(top string) []string { // removals have changed the times of folders
		return slices.DeleteFunc(manifest(t, top), func(line string) bool { return strings.Contains(line, " mode=40") })
	}
	want := files(home)
	command(t, home, "rm", "-r", "site")
	if out, err := c.asUser(there, "snapshot", "list"); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
	if out, err := c.asUser(there, "trash", "list", "-r"); err != nil || strings.Count(out, "\n") != 1+60+4+12+5 {
		t.Errorf("%v:\n%s", err, out)
	}
	out, err := c.asUser(there, "trash", "restore", "site")
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, top := range []string{home, there} {
		sameTree(t, "the restored tree", files(top), want)
	}
	if info, err := os.Stat(filepath.Join(home, "site", "empty")); err != nil || info.Mode().Perm() != 0o750 {
		t.Errorf("the empty folder: %v, %v", info, err)
	}

	command(t, home, "sh", "-c", "cd site && rm index.html && mv .trash/index.html . && rm -r d1 && mv .dfs-trash/d1 .")
	sameTree(t, "the tree after mv", files(there), want)
	command(t, home, "rm", "-r", "site/d2")
	if out, err := c.asUser(there, "trash", "empty", "--yes"); err != nil || !strings.Contains(out, "freed 19 names") {
		t.Errorf("%v: %s", err, out)
	}
	command(t, home, "rm", "-r", "site")
	contains(t, c.do(t, "free-space", "--yes"), "62 names")
	if left, err := os.ReadDir(filepath.Join(there, ".trash")); err != nil || len(left) > 0 {
		t.Errorf("the trash has %v: %v", left, err)
	}
	c.do(t, "check")
}

func TestProgramsStayWithinAQuota(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1})
	a, b := c.mount(t), c.mount(t)
	top, there := filepath.Join(a.dir, "site"), filepath.Join(b.dir, "site")
	mkdir(t, top)
	must(t, os.WriteFile(filepath.Join(top, "old"), make([]byte, 1<<20), 0o644))
	contains(t, c.do(t, "quota", "set", top, "5 MB", "--files", "10"), "1.0 MiB of 5.0 MiB", "2 of 10")
	f, err := os.Create(filepath.Join(there, "film"))
	must(t, err)
	n, err := f.Write(make([]byte, 6<<20))
	if n != 4<<20 || !errors.Is(err, unix.EDQUOT) {
		t.Errorf("%d bytes written: %v", n, err)
	}
	_, err = f.WriteAt([]byte("over"), 100)
	must(t, errors.Join(err, f.Sync(), f.Close()))
	var st unix.Statfs_t
	if must(t, unix.Statfs(top, &st)); st.Blocks*uint64(st.Bsize) != 5<<20 || st.Bavail != 0 || st.Files != 10 || st.Ffree != 7 {
		t.Errorf("df in the folder: %+v", st)
	}
	if must(t, unix.Statfs(a.dir, &st)); st.Bavail == 0 {
		t.Errorf("df above the folder: %+v", st)
	}
	must(t, os.Remove(filepath.Join(there, "film")))
	must(t, os.WriteFile(filepath.Join(a.dir, "outside"), make([]byte, 3<<20), 0o644))
	command(t, a.dir, "mv", "outside", "site")
	for i := range 8 {
		if err := os.WriteFile(filepath.Join(there, fmt.Sprint(i)), nil, 0o644); errors.Is(err, unix.EDQUOT) != (i == 7) {
			t.Errorf("file %d: %v", i, err)
		}
	}
	c.do(t, "quota", "set", "--user", fmt.Sprint(siteOwner), "2M")
	must(t, os.Chown(filepath.Join(top, "old"), siteOwner, -1))
	if err := os.Chown(filepath.Join(top, "outside"), siteOwner, -1); !errors.Is(err, unix.EDQUOT) {
		t.Errorf("chown beyond the quota: %v", err)
	}
	out, err := c.asUser(there, "quota", "list", ".")
	must(t, err)
	contains(t, out, "/site", "4.0 MiB of 5.0 MiB", "10 of 10", "1.0 MiB of 2.0 MiB")
	c.do(t, "check")
}
