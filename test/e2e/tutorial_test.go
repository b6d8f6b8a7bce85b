package e2e

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The test types the tutorial's commands into one shell, in a network of its own, and compares what each prints.
// In the page, "…" stands for any text within a line.
func TestTutorialPrintsWhatItSays(t *testing.T) {
	t.Parallel() // it mostly waits
	tool(t, "curl", "curl")
	must(t, buildS3())
	page, err := os.ReadFile(filepath.Join(repository(), "docs/tutorial.md"))
	must(t, err)
	dir := filepath.Join(t.TempDir(), "tutorial")
	var commands, wants []string
	for _, block := range regexp.MustCompile("(?s)```console(\n.*?)```").FindAllStringSubmatch(string(page), -1) {
		for _, step := range strings.Split(strings.ReplaceAll(block[1], "/tmp/tutorial", dir), "\n$ ")[1:] {
			line, want, _ := strings.Cut(step, "\n")
			commands, wants = append(commands, line), append(wants, want)
		}
	}
	if len(commands) == 0 {
		t.Fatal("the tutorial has no commands")
	}

	mountLog := filepath.Join(dir, "b.log")
	showOnFailure(t, filepath.Join(dir, "dev.out"), filepath.Join(dir, "data/log"), mountLog)
	ctx, cancel := context.WithTimeout(t.Context(), scriptTimeout)
	defer cancel()
	const mark = "--next--"
	shell := exec.CommandContext(ctx, "bash", "-c", "ip link set lo up\n"+strings.Join(commands, "\necho "+mark+"\n"))
	shell.Dir, shell.WaitDelay = filepath.Dir(dir), time.Minute
	shell.Env = append(os.Environ(), "PATH="+binaries+":"+os.Getenv("PATH"), "LC_ALL=C", "no_proxy=*", "DFS_LOG_FILE="+mountLog)
	shell.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	out, err := shell.CombinedOutput()
	for _, name := range []string{"a", "b"} {
		if unix.Unmount(filepath.Join(dir, name), unix.MNT_FORCE|unix.MNT_DETACH) == nil {
			t.Errorf("%s was still mounted", name)
		}
	}
	out = regexp.MustCompile(`(dfs-mount: waiting for the masters|counting the files that exist).*\n`).ReplaceAll(out, nil) // on a busy machine
	printed := strings.Split(string(out), mark+"\n")
	if err != nil || len(printed) != len(commands) {
		t.Fatalf("%v after %d of %d commands:\n%s", err, len(printed), len(commands), out)
	}
	// The widths of columns depend on the path.
	squeeze := func(text string) string {
		return regexp.MustCompile(` +`).ReplaceAllString(strings.TrimSpace(text), " ")
	}
	for i, want := range wants {
		pattern := strings.ReplaceAll(regexp.QuoteMeta(squeeze(want)), "…", ".*")
		if !regexp.MustCompile("^" + pattern + "$").MatchString(squeeze(printed[i])) {
			t.Errorf("$ %s\nprints:\n%s\nthe tutorial says:\n%s", commands[i], printed[i], want)
		}
	}
}

// showOnFailure creates logs, and prints them if the test fails. It keeps them open, because the last command deletes them.
func showOnFailure(t *testing.T, logs ...string) {
	for _, name := range logs {
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		f, err := os.Create(name)
		must(t, err)
		t.Cleanup(func() {
			defer f.Close()
			if t.Failed() {
				text, err := io.ReadAll(f)
				t.Logf("%s:\n%s", name, text)
				must(t, err)
			}
		})
	}
}
