package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// TestGitWorktreesOfTwoMountsCommitAtOnce: two mounts commit in worktrees of one repository at the same time.
// The worktrees share its objects and references.
func TestGitWorktreesOfTwoMountsCommitAtOnce(t *testing.T) {
	t.Parallel() // it mostly waits
	tool(t, "git", "git")
	c := shared.get(t)
	mounts := []*mount{c.mount(t), c.mount(t)}
	settings := []string{"-c", "user.name=e2e", "-c", "user.email=e2e@example.org", "-c", "init.defaultBranch=main", "-c", "safe.directory=*", "-c", "gc.auto=0"}
	git := func(m *mount, dir string, args ...string) string {
		t.Helper()
		return command(t, filepath.Join(m.dir, "worktrees", dir), "git", slices.Concat(settings, args)...)
	}
	mkdir(t, filepath.Join(mounts[0].dir, "worktrees", "main"))
	git(mounts[0], "main", "init", "-q")
	git(mounts[0], "main", "commit", "-q", "--allow-empty", "-m", "first")
	// The paths in a repository are relative, because the two mounts have different ones.
	trees := []string{"main", "second"}
	git(mounts[0], "main", "worktree", "add", "-q", "-b", "second", "../second")
	for name, text := range map[string]string{"second/.git": "gitdir: ../main/.git/worktrees/second\n", "main/.git/worktrees/second/gitdir": "../../../../second/.git\n"} {
		must(t, os.WriteFile(filepath.Join(mounts[0].dir, "worktrees", name), []byte(text), 0o644))
	}
	commits := 10
	if *full {
		commits = 300
	}
	var both sync.WaitGroup
	for i, m := range mounts {
		both.Go(func() {
			for n := range commits {
				dir := filepath.Join(m.dir, "worktrees", trees[i])
				if err := os.WriteFile(filepath.Join(dir, "file"), random(3000, uint64(2*n+i)), 0o644); err != nil {
					t.Error(err)
					return
				}
				for _, args := range [][]string{{"add", "-A"}, {"commit", "-q", "-m", fmt.Sprint("commit ", n)}} {
					cmd := exec.Command("git", slices.Concat(settings, args)...)
					cmd.Dir = dir
					if out, err := cmd.CombinedOutput(); err != nil {
						t.Errorf("commit %d of %s: %v: %s", n, trees[i], err, out)
						return
					}
				}
			}
		})
	}
	both.Wait()
	for _, m := range mounts {
		for _, tree := range trees {
			if out := git(m, tree, "log", "--format=%s"); strings.Count(out, "\n") != commits+1 {
				t.Errorf("%s: %s has %d commits, want %d", m.name, tree, strings.Count(out, "\n"), commits+1)
			}
			if out := git(m, tree, "status", "--porcelain"); out != "" {
				t.Errorf("%s: git status of %s: %s", m.name, tree, out)
			}
		}
		git(m, "main", "fsck", "--full", "--strict")
	}
}
