package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// as runs a program as a user without a certificate, with a further group. It requires an exit code and a part of the output.
func (c *cluster) as(t *testing.T, uid uint32, dir string, code int, text string, line ...string) string {
	t.Helper()
	if line[0] == "dfs" {
		line[0] = filepath.Join(binaries, "dfs")
	}
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir, cmd.Env = dir, append(certificatesIn(c.dir), "HOME=/nonexistent")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid, Groups: []uint32{teamGroup}}}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		t.Fatalf("%v: %v, want exit code %d; it said %q, want %q in it", line, err, code, out, text)
	}
	return string(out)
}

const teamGroup = 2000

func TestUsersCloneRemoveAndSumUpTrees(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--secure"}})
	a, b := c.mount(t), c.mount(t)
	const ann, bob = siteOwner, siteOwner + 1
	home, there := filepath.Join(a.dir, "home"), filepath.Join(b.dir, "home")
	site(t, filepath.Join(home, "site"))
	command(t, home, "sh", "-ec", fmt.Sprintf(`ln site/index.html site/d1/same; truncate -s 1M site/d2/holes
		chmod -R g+rX,o= site; chown -hR %d:%d site; chmod 1777 .`, ann, teamGroup))
	command(t, home, tool(t, "setfacl", "acl"), "-m", "u:7:rx,d:u:7:rx", "site/d3")
	c.do(t, "snapshot", "create", "monday")
	monday := manifest(t, filepath.Join(home, "site"))
	open, err := os.Create(filepath.Join(home, "site", "unsent"))
	must(t, err)
	defer open.Close()
	_, err = open.WriteString("not synced")
	must(t, err)

	long := strings.Repeat("n", 255)
	c.as(t, bob, there, 0, "cloned", "dfs", "clone", "site", long)
	c.as(t, bob, there, 0, "", "cp", "-a", "site", "bobs")
	sameTree(t, "the clone of a user", manifest(t, filepath.Join(home, long)), manifest(t, filepath.Join(home, "bobs")))
	c.do(t, "clone", "--root", "/home/site", "/home/roots")
	sameTree(t, "the clone of root", manifest(t, filepath.Join(there, "roots")), manifest(t, filepath.Join(home, "site")))
	c.as(t, ann, there, 0, "", "dfs", "clone", ".dfs-snapshots/monday/site", "old/")
	sameTree(t, "the clone of a snapshot", manifest(t, filepath.Join(home, "old")), monday)
	c.as(t, ann, there, 0, "1 file", "dfs", "clone", "site/index.html", "one")
	c.as(t, ann, there, 0, "first and more", "sh", "-c", "echo ' and more' >>one; cat one")
	c.as(t, ann, there, 1, "exists", "dfs", "clone", "site", "old")

	command(t, home, "sh", "-ec", "mkdir -m 700 old/d0/closed; echo secret >old/d0/closed/secret-name")
	c.as(t, ann, there, 1, `"d0/closed"`, "dfs", "clone", "old", "refused")
	var du struct{ Folders []struct{ Files int } }
	out := c.as(t, ann, there, 1, "1 folder that you may not list", "dfs", "du", "old", "--depth", "3", "-o", "json")
	must(t, json.NewDecoder(strings.NewReader(out)).Decode(&du))
	if strings.Contains(out, "secret") || len(du.Folders) != 19 || du.Folders[0].Files != len(monday)+1 {
		t.Errorf("dfs du for a user, of %d names: %s", len(monday), out)
	}
	c.says(t, 0, "home/old/d0/closed", "du", "--root", "home/old", "-d", "2")

	c.as(t, ann, there, 1, "not permitted", "dfs", "remove", "bobs", "--yes")
	c.as(t, ann, there, 5, "the rest comes back", "dfs", "remove", "old")
	c.as(t, ann, there, 1, "back under its name", "dfs", "remove", "old", "--yes", "--wait")
	c.as(t, 0, home, 0, "old\nold/d0\nold/d0/closed\nold/d0/closed/secret-name\n", "find", "old")
	if out := c.as(t, bob, there, 0, "clone:", "dfs", "jobs", "list"); strings.Count(out, "\n") != 2 {
		t.Errorf("a user sees other jobs:\n%s", out)
	}
	c.as(t, bob, there, 1, "no job", "dfs", "jobs", "cancel", "remove:6")

	readOnly, squashed := c.mount(t, "ro"), c.mount(t, "root-squash")
	c.as(t, ann, readOnly.dir, 1, "read-only", "dfs", "remove", "home/site", "--yes")
	c.as(t, 0, squashed.dir, 1, "permission denied", "dfs", "clone", "home/site", "home/squashed")
	c.as(t, 0, squashed.dir, 1, "permission denied", "dfs", "du", "home/site")

	working, err := os.Open(filepath.Join(home, "site", "d1"))
	must(t, err)
	defer working.Close()
	c.as(t, ann, there, 0, "plan: remove", "dfs", "remove", "site", "--dry-run")
	c.as(t, ann, there, 0, "removed site", "dfs", "remove", "site", "--yes", "--wait")
	if _, err := os.Lstat(filepath.Join(home, "site")); !os.IsNotExist(err) {
		t.Errorf("on the other mount: %v", err)
	}
	if err := unix.Mkdirat(int(working.Fd()), "late", 0o755); err != unix.ENOENT {
		t.Errorf("mkdir in a working folder that was removed: %v", err)
	}
	if got, err := io.ReadAll(io.NewSectionReader(open, 0, 100)); string(got) != "not synced" {
		t.Errorf("an open file has %q: %v", got, err)
	}
	sameTree(t, "the snapshot", manifest(t, filepath.Join(home, ".dfs-snapshots/monday/site")), monday)
	c.do(t, "check")
}

var treeFiles = flag.Int("trees.files", 200, "files with which TestFiguresOfTrees measures")

// busy returns the processor time of all daemons and mounts, and of the commands that have ended.
func (c *cluster) busy(t *testing.T, mounts ...*mount) (sum time.Duration) {
	all := c.all()
	for _, m := range mounts {
		all = append(all, m.process)
	}
	for _, p := range all {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		must(t, err)
		for _, field := range strings.Fields(string(stat))[13:15] {
			ticks, err := strconv.Atoi(field)
			must(t, err)
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	var children syscall.Rusage
	must(t, syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children))
	return sum + time.Duration(children.Utime.Nano()+children.Stime.Nano())
}

// TestFiguresOfTrees is a benchmark: it logs times, and judges none. Each command has a new mount, so no cache helps it.
func TestFiguresOfTrees(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	first := c.mount(t)
	part := min(2000, *treeFiles/2) // files that are written; clones of them make the rest of the tree
	var writers sync.WaitGroup
	for i := range part / 100 {
		dir := filepath.Join(first.dir, "tree", "0", fmt.Sprint(i))
		must(t, os.MkdirAll(dir, 0o755))
		writers.Go(func() {
			for j := range 100 {
				if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(j)), make([]byte, 1024), 0o644); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	command(t, first.dir, "sh", "-ec", fmt.Sprintf("seq %d | xargs -P 4 -I N '%s/dfs' clone tree/0 tree/N", *treeFiles/part-1, binaries))
	must(t, first.umount(time.Minute))
	measure := func(line string) {
		m := c.mount(t)
		before, began := c.busy(t, m), time.Now()
		cmd := exec.Command("sh", "-ec", line)
		cmd.Dir, cmd.Env = m.dir, append(os.Environ(), "PATH="+binaries+":"+os.Getenv("PATH"))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", line, err, out)
		}
		took, busy := time.Since(began), c.busy(t, m)-before
		load, err := os.ReadFile("/proc/loadavg")
		must(t, err)
		t.Logf("%-40s %8.3f s, %7.2f s of processor time, load %s", line, took.Seconds(), busy.Seconds(), strings.Fields(string(load))[0])
		must(t, m.umount(time.Minute))
	}
	for _, line := range []string{
		"dfs du tree", "du -s tree", "dfs du tree", "du -s tree", "mkdir ten; dfs clone tree ten/0",
		"cp -a tree/0 part; sync -f part", // each copy waits for the masters, so the whole tree would take too long
		"dfs clone tree ten/1", "for i in 2 3 4 5 6 7 8 9; do dfs clone tree ten/$i; done", "dfs du ten",
		"dfs remove ten --yes; test ! -e ten",
	} {
		measure(line)
	}
}
