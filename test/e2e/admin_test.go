package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs"
)

// admin runs the dfs tool, and returns its output and exit code.
func (c *cluster) admin(t *testing.T, args ...string) (out string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	line := c.line("admin", append([]string{"dfs", "--masters", strings.Join(c.addrs, ","), "--timeout", "60s"}, args...))
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	b, err := cmd.Output()
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		return string(b) + stderr.String(), exit.ExitCode()
	case err != nil:
		t.Fatalf("dfs %v: %v", args, err)
	}
	return string(b), 0
}

// says runs the tool, and requires an exit code and a part of the output.
func (c *cluster) says(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	if out, got := c.admin(t, args...); got != code || !strings.Contains(out, text) {
		t.Fatalf("dfs %s: exit code %d, want %d; it said %q, want %q in it", strings.Join(args, " "), got, code, out, text)
	}
}

// allowed repeats a command that the leader refuses until it knows that all data has its copies.
func (c *cluster) allowed(t *testing.T, args ...string) {
	t.Helper()
	must(t, eventually(healthyTimeout, "dfs "+strings.Join(args, " "), func() error {
		if out, code := c.admin(t, args...); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	}))
}

// asJSON runs the tool with -o json, and requires a schema.
func (c *cluster) asJSON(t *testing.T, schema string, into any, args ...string) {
	t.Helper()
	out, code := c.admin(t, append(args, "-o", "json")...)
	var has struct {
		Schema string `json:"schema"`
	}
	if err := errors.Join(json.Unmarshal([]byte(out), &has), json.Unmarshal([]byte(out), into)); err != nil || code != 0 || has.Schema != schema {
		t.Fatalf("dfs %s -o json: exit code %d, schema %q, %v: %s", strings.Join(args, " "), code, has.Schema, err, out)
	}
}

// TestAdminCommands manages servers, settings, policies and jobs, with the real tool on a real cluster. It
// reads the output for people and the one for programs.
func TestAdminCommands(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{chunks: 5, chunkArgs: []string{"--zone=z1"}})
	m := c.mount(t)
	t.Run("config", func(t *testing.T) { adminConfig(t, c) })
	t.Run("servers", func(t *testing.T) { adminServers(t, c) })
	t.Run("policy and jobs", func(t *testing.T) { adminPolicy(t, c, m) })
	t.Run("drill", func(t *testing.T) { adminDrill(t, c) })
}

// TestAdminCommandsSeeWhatTheMountSees: the commands see changes that the mount made in memory only, also in a
// file that a program writes, and where neither the file nor its folder can be opened.
func TestAdminCommandsSeeWhatTheMountSees(t *testing.T) {
	c := shared.get(t)
	m := c.mount(t)
	dir := filepath.Join(m.dir, "commands")
	must(t, os.Mkdir(dir, 0o755))
	for i := range 10 {
		sub := filepath.Join(dir, fmt.Sprint(i))
		must(t, os.Mkdir(sub, 0o755))
		c.says(t, 0, "copies=2", "policy", "set", sub, "copies=2")
	}
	var where struct {
		Type    string
		Size    int
		Extents []struct{ Length int }
	}
	stored := func(path string, want int) {
		t.Helper()
		where.Extents = nil
		c.asJSON(t, "dfs.where/v1", &where, "where", path)
		sum := 0
		for _, e := range where.Extents {
			sum += e.Length
		}
		if where.Size != want || sum != want {
			t.Errorf("%s: %d bytes, %d in extents; want %d", path, where.Size, sum, want)
		}
	}
	path := filepath.Join(dir, "new")
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()
	must(t, f.Chmod(0))
	for i := 1; i <= 5; i++ {
		_, err := f.WriteString(strings.Repeat("x", 1000))
		must(t, err)
		stored(path, i*1000)
		if i > 2 { // from the third fsync on, the client commits later
			must(t, f.Sync())
		}
		moved := filepath.Join(dir, fmt.Sprint("moved-", i))
		must(t, os.Rename(path, moved))
		path = moved
		stored(path, i*1000)
	}
	pipe, link := filepath.Join(dir, "pipe"), filepath.Join(dir, "link")
	must(t, syscall.Mkfifo(pipe, 0o600))
	must(t, os.Symlink("nowhere", link))
	c.says(t, 0, "special", "where", pipe)
	c.says(t, 0, "symlink", "where", link)

	// A stranger may look, even without the right to open the file.
	secret := filepath.Join(dir, "secret")
	must(t, os.WriteFile(secret, []byte("secret"), 0o600))
	must(t, os.Chmod(dir, 0o711))
	must(t, asStranger(func() error {
		_, err := unix.Lgetxattr(secret, dfs.XattrFlush, nil)
		return err
	}))
}

func adminConfig(t *testing.T, c *cluster) {
	var v struct {
		Settings []struct {
			Name, Value, Default string
			Set                  bool
		}
	}
	c.says(t, 0, "", "config", "set", "scrub-every=36h")
	c.says(t, 0, "36h", "config", "get", "scrub-every")
	c.asJSON(t, "dfs.config/v1", &v, "config", "get", "scrub-every")
	if len(v.Settings) != 1 || v.Settings[0].Value != "36h" || !v.Settings[0].Set || v.Settings[0].Default != "168h" {
		t.Errorf("%+v", v)
	}
	c.says(t, 0, "", "config", "set", "scrub-every=")
	c.asJSON(t, "dfs.config/v1", &v, "config", "list")
	reset := false
	for _, s := range v.Settings {
		reset = reset || s.Name == "scrub-every" && !s.Set && s.Value == s.Default
	}
	if len(v.Settings) < 5 || !reset {
		t.Errorf("%+v", v)
	}
	c.says(t, 1, "no duration", "config", "set", "scrub-every=soon")
	c.says(t, 1, "no setting is named", "config", "set", "nothing=1")
	c.says(t, 2, "NAME=VALUE", "config", "set", "scrub-every")
}

// adminServer is the part of a server's JSON that the tests read.
type adminServer struct {
	Name, State      string
	Weight           uint32
	PlacementGroups  uint32 `json:"placement_groups"`
	MaintenanceUntil string `json:"maintenance_until"`
}

func (c *cluster) server(t *testing.T, name string) adminServer {
	t.Helper()
	var v struct{ Servers []adminServer }
	c.asJSON(t, "dfs.servers/v1", &v, "servers", "list")
	for _, s := range v.Servers {
		if s.Name == name {
			return s
		}
	}
	t.Fatalf("no server %s: %+v", name, v)
	return adminServer{}
}

func adminServers(t *testing.T, c *cluster) {
	c.says(t, 0, "has weight 7", "servers", "weight", "chunk-5", "7")
	if got := c.server(t, "chunk-5"); got.Weight != 7 {
		t.Errorf("%+v", got)
	}
	c.says(t, 2, "want a number", "servers", "weight", "chunk-5", "much")
	c.says(t, 1, "no chunk server is named", "servers", "weight", "nobody", "7")
	must(t, eventually(healthyTimeout, "maintenance", func() error { // no chunk may lack a copy, and the leader must know that
		if out, code := c.admin(t, "servers", "maintenance", "chunk-4", "--for", "1h"); code != 0 || !strings.Contains(out, "may be down until") {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	}))
	if got := c.server(t, "chunk-4"); got.MaintenanceUntil == "" {
		t.Errorf("%+v", got)
	}
	c.says(t, 0, "is over", "servers", "maintenance", "chunk-4", "--end")
	c.says(t, 1, "at most", "servers", "maintenance", "chunk-4", "--for", "1000h")
	c.says(t, 1, "cannot replace itself", "servers", "replace", "chunk-4", "chunk-4", "--yes")
	c.says(t, 0, "safe to remove", "servers", "replace", "chunk-4", "chunk-5", "--yes", "--wait")
	if got := c.server(t, "chunk-4"); got.State != "drain" {
		t.Errorf("%+v", got)
	}
	c.says(t, 0, "takes data", "servers", "resume", "chunk-4")
	must(t, c.waitHealthy(healthyTimeout))
}

func adminPolicy(t *testing.T, c *cluster, m *mount) {
	dir := filepath.Join(m.dir, "policy")
	must(t, os.Mkdir(dir, 0o755))
	want := map[string]string{}
	for i := range 20 {
		path := filepath.Join(dir, fmt.Sprint(i))
		want[path] = strings.Repeat(fmt.Sprint(i), 10_000)
		must(t, writeSynced(path, []byte(want[path])))
	}
	file := filepath.Join(dir, "7")
	c.says(t, 0, "", "policy", "set", dir, "ec=2+1")
	type applied struct {
		Job, State     string
		Files, Changed int
		Bytes, Left    uint64
	}
	var v applied
	c.asJSON(t, "dfs.policy.apply/v1", &v, "policy", "apply", dir, "--dry-run")
	if v.Files != 20 || v.Changed != 20 || v.Job != "" {
		t.Errorf("a dry run: %+v", v)
	}
	c.asJSON(t, "dfs.policy.apply/v1", &v, "policy", "apply", file, "-y", "--wait")
	if v.Files != 1 || v.Changed != 1 || v.State != "done" || v.Bytes != uint64(len(want[file])) {
		t.Errorf("one file: %+v", v)
	}
	c.asJSON(t, "dfs.policy.apply/v1", &v, "policy", "apply", dir, "--yes", "--wait")
	if v.Files != 20 || v.Changed != 19 || v.State != "done" || v.Left != 0 {
		t.Errorf("the folder: %+v", v)
	}
	c.says(t, 0, "done", "policy", "apply", dir, "--yes", "--wait")
	var where struct {
		Policy  string
		Extents []struct{ Fragments []struct{ State string } }
	}
	c.asJSON(t, "dfs.where/v1", &where, "where", file)
	if where.Policy != "ec=2+1" || len(where.Extents) == 0 || len(where.Extents[0].Fragments) != 3 {
		t.Errorf("%+v", where)
	}
	for path, data := range want {
		if got, err := os.ReadFile(path); err != nil || string(got) != data {
			t.Errorf("%s: %d bytes, %v", path, len(got), err)
		}
	}
	var jobs struct {
		Jobs []struct {
			ID, Kind, Target, State string
			Files                   int
		}
	}
	c.asJSON(t, "dfs.jobs/v1", &jobs, "jobs", "list")
	ended := 0
	for _, j := range jobs.Jobs {
		if j.Kind == "convert" && j.State == "done" {
			ended++
		}
	}
	if ended != 3 {
		t.Errorf("%d jobs are done, want 3: %+v", ended, jobs)
	}
	c.says(t, 0, "20 files looked at", "jobs", "list")
	c.says(t, 5, "has ended", "jobs", "pause", v.Job)
	c.says(t, 5, "repair-rate", "jobs", "cancel", "repair")
	c.says(t, 1, "there is no job", "jobs", "resume", "999")
	adminAging(t, c, filepath.Join(m.dir, "aging"))
}

func adminAging(t *testing.T, c *cluster, dir string) {
	warns := func(text string, args ...string) {
		line := c.line("admin", append([]string{"dfs", "--masters", strings.Join(c.addrs, ",")}, args...))
		if out, err := exec.CommandContext(t.Context(), line[0], line[1:]...).CombinedOutput(); err != nil || !strings.Contains(string(out), text) {
			t.Errorf("dfs %v: %v, %q; want %q in it", args, err, out, text)
		}
	}
	file := filepath.Join(dir, "f")
	must(t, os.Mkdir(dir, 0o755))
	must(t, writeSynced(file, []byte(strings.Repeat("x", 1<<20))))
	c.says(t, 0, "2 lost servers", "policy", "get", file)
	c.says(t, 0, "", "policy", "age", dir, "--after", "1s", "ec=2+1", "--yes")
	must(t, eventually(healthyTimeout, "aging", func() error {
		var v struct{ Survives int }
		if c.asJSON(t, "dfs.policy/v1", &v, "policy", "get", file); v.Survives != 1 {
			return fmt.Errorf("the file survives %d losses", v.Survives)
		}
		return nil
	}))
	c.says(t, 0, "stored as ec=2+1", "where", file)
	warns("survives fewer losses", "policy", "apply", dir, "--yes", "--wait")
	c.says(t, 0, "", "policy", "age", dir, "--off")
	c.says(t, 0, "", "trash", "set", dir, "1d", "--all")
	must(t, os.Remove(file))
	warns("less redundancy", "trash", "restore", file)
}

func adminDrill(t *testing.T, c *cluster) {
	c.allowed(t, "drill", "server", "chunk-1", "--for", "3s", "--dry-run")
	var v struct {
		Gone          []string
		Writes, Reads struct{ Done, Failed int }
		Repaired      bool
	}
	c.asJSON(t, "dfs.drill/v1", &v, "drill", "server", "chunk-1", "--for", "3s", "--yes")
	if len(v.Gone) != 1 || v.Gone[0] != "chunk-1" || v.Writes.Done == 0 || v.Reads.Done == 0 || v.Writes.Failed+v.Reads.Failed > 0 || !v.Repaired {
		t.Errorf("%+v", v)
	}
	c.says(t, 0, "repaired", "drill", "master", c.leader(t).name, "--for", "2s", "--yes")
	c.says(t, 5, "too few servers for writes", "drill", "zone", "z1", "--for", "2s", "--yes")
	c.says(t, 2, "at most 10m", "drill", "server", "chunk-1", "--for", "11m", "--yes")
	c.says(t, 1, "no chunk server is named", "drill", "server", "nobody", "--yes")
}
