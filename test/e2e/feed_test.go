package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/test/rights"
)

// TestUserWatchesAFolderOfAnotherMount runs dfs watch, and the hot folder of the manual, as a user without a certificate.
func TestUserWatchesAFolderOfAnotherMount(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{})
	c.allowed(t, "auth", "require")
	writer, reader := c.mount(t).dir, c.mount(t).dir
	user, inbox := rights.User{ID: 1001}, reader+"/inbox"
	for _, folder := range []string{"/inbox", "/done", "/empty", "/outside"} {
		must(t, os.Mkdir(writer+folder, 0o777))
		must(t, os.Chmod(writer+folder, 0o777))
	}
	must(t, os.Mkdir(writer+"/private", 0o700))
	put := func(name string) { must(t, os.WriteFile(writer+name, []byte("text"), 0o644)) }
	start := func(script string) (cmd *exec.Cmd, lines *bufio.Scanner) {
		cmd = exec.CommandContext(t.Context(), "bash", "-c", script)
		cmd.Dir, cmd.Env = "/", []string{"HOME=/nonexistent", "PATH=" + binaries + ":/usr/bin:/bin"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: &syscall.Credential{Uid: user.ID, Gid: user.ID}}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		out, err := cmd.StdoutPipe()
		must(t, err)
		cmd.Stderr = cmd.Stdout
		must(t, cmd.Start())
		late := time.AfterFunc(2*time.Minute, func() { _ = cmd.Cancel() })
		t.Cleanup(func() { late.Stop(); _ = cmd.Wait() }) // it has been killed, or waited for
		if lines = bufio.NewScanner(out); !lines.Scan() || !strings.HasPrefix(lines.Text(), "watching ") {
			t.Fatalf("%s: %q", script, lines.Text())
		}
		return cmd, lines
	}
	says := func(want int, text string, args ...string) {
		t.Helper()
		if out, code := c.toolOf(t, user, append([]string{"watch"}, args...)); code != want || !strings.Contains(out, text) {
			t.Errorf("dfs watch %q: exit code %d: %s\nwant %d: %s", args, code, out, want, text)
		}
	}

	watcher, lines := start("exec dfs watch " + inbox + " --only 'Closed, moved' -o json")
	next := func(kind, name string) (cursor string) {
		t.Helper()
		var e struct{ Schema, Event, Path, User, Cursor string }
		if lines.Scan(); json.Unmarshal(lines.Bytes(), &e) != nil || e.Schema != "dfs.watch/v1" || e.Event != kind || e.Path != inbox+name || e.User != "root" {
			t.Fatalf("got %q, want %s %q", lines.Text(), kind, name)
		}
		return e.Cursor
	}
	put("/inbox/old.pdf")
	next("closed", "/old.pdf")
	must(t, os.Rename(writer+"/inbox/old.pdf", writer+"/inbox/older.pdf")) // the kernel may not say by whom
	cursor := next("moved", "/older.pdf")
	c.leader(t).kill()
	put("/inbox/\x1b[2J\nodd.pdf")
	next("closed", "/\x1b[2J\nodd.pdf")
	must(t, watcher.Process.Signal(os.Interrupt))
	if lines.Scan(); !strings.Contains(lines.Text(), "--after") || watcher.Wait() != nil {
		t.Errorf("after Ctrl-C: %q, %v", lines.Text(), watcher.ProcessState)
	}
	says(0, `\x1b[2J\nodd.pdf"`, inbox, "--after", cursor, "--no-wait")
	says(0, "rescan", inbox, "--after", "00000000-1-0", "--no-wait")
	says(2, "no cursor", inbox, "--after", "yesterday")
	says(2, "--only", inbox, "--only", "opened")
	says(1, "must be able to list", reader+"/private")
	says(1, "no folder", inbox+"/older.pdf")
	says(1, "not on a dfs mount", "/usr")

	manual, err := os.ReadFile(filepath.Join("..", "..", "docs", "manual", "changes.md"))
	must(t, err)
	script := regexp.MustCompile("(?s)```sh\n(dfs watch .*?)```").FindSubmatch(manual)[1]
	start(strings.NewReplacer("/mnt/dfs", reader, "-exec lp", "-exec test -s").Replace(string(script)))
	put("/inbox/new.pdf")
	put("/inbox/upload.part")
	must(t, os.Rename(writer+"/inbox/upload.part", writer+"/inbox/upload.pdf"))
	put("/outside/inner.pdf")
	must(t, os.Rename(writer+"/outside", writer+"/inbox/folder"))
	must(t, eventually(time.Minute, "five files that are done", func() error {
		if done, err := os.ReadDir(writer + "/done"); len(done) != 5 {
			return fmt.Errorf("%v, %v", done, err)
		}
		return nil
	}))

	watcher, lines = start("exec dfs watch " + reader + "/empty --only closed")
	must(t, os.Remove(writer+"/empty"))
	if lines.Scan(); !strings.Contains(lines.Text(), "has been removed") || watcher.Wait() == nil {
		t.Errorf("a removed folder: %q, %v", lines.Text(), watcher.ProcessState)
	}
}
