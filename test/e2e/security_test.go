package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// TestManualOfSecurity sets up three machines and a mount on a fourth, as docs/manual/security.md says.
func TestManualOfSecurity(t *testing.T) {
	t.Parallel() // it mostly waits
	h := newHosts(t)
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755))
	c := &cluster{dir: dir, hosts: h}
	c.endWith(t)
	var at []string
	for i := range 3 {
		x, err := h.add(fmt.Sprintf("db-%d", i+1))
		must(t, err)
		at = append(at, strings.TrimSuffix(x.at("7400"), ":7400"))
	}
	_, err := h.add("web")
	must(t, err)
	run := func(host, name string, args ...string) *process {
		p := &process{name: name, args: c.line(host, args), log: filepath.Join(dir, name+".log")}
		must(t, p.start())
		return p
	}

	first := run("db-1", "master-1", "dfs-master", "--name", "master-1", "--dir", filepath.Join(dir, "master-1"), "--listen", at[0]+":7400", "--expected", "3", "--admin-listen", ":7480", "--bootstrap", "--secure")
	c.masters = append(c.masters, first)
	var token string
	must(t, eventually(healthyTimeout, "the token", func() error {
		text, err := os.ReadFile(first.log)
		if found := regexp.MustCompile(`join the others with: +(dfs1-[a-z2-7]+@\S+)`).FindSubmatch(text); found != nil {
			token = string(found[1])
			return nil
		}
		return errors.Join(err, errors.New("it is not printed"))
	}))
	for i := 1; i < 3; i++ {
		name := fmt.Sprintf("master-%d", i+1)
		c.masters = append(c.masters, run(fmt.Sprintf("db-%d", i+1), name, "dfs-master", "--name", name, "--dir", filepath.Join(dir, name), "--listen", at[i]+":7400", "--expected", "3", "--join", token))
	}
	servers := make([][]string, 3)
	for i := range servers {
		name := fmt.Sprintf("chunk-%d", i+1)
		servers[i] = []string{"dfs-chunk", "--name", name, "--dir", filepath.Join(dir, name), "--listen", at[i] + ":7500", "--host", name, "--admin-listen", ":7580", "--masters"}
		c.chunks = append(c.chunks, run(fmt.Sprintf("db-%d", i+1), name, append(servers[i], token)...))
	}
	status := func(host string, more ...string) error {
		line := c.line(host, append([]string{"dfs", "--masters", at[0], "--timeout", "1m"}, more...))
		return combined(dir, line)
	}
	must(t, eventually(healthyTimeout, "a healthy cluster", func() error { return status("db-1", "status") }))

	mnt := filepath.Join(dir, "mnt")
	mkdir(t, mnt)
	mountAt := func(masters, mnt string, more ...string) error {
		t.Cleanup(func() { _ = unix.Unmount(mnt, unix.MNT_FORCE|unix.MNT_DETACH) }) // if the test fails before it unmounts
		line := c.line("web", slices.Concat([]string{"dfs-mount", "--log-file", filepath.Join(dir, "mount.log"), "--pid-file", mnt + ".pid", "--op-timeout", "2m"}, more, []string{masters, mnt}))
		return combined(dir, line)
	}
	mount := func(masters string) error { return mountAt(masters, mnt, "--admin-listen", ":7680") }
	if err := mount(at[0]); err == nil || !strings.Contains(err.Error(), "dfs auth token") {
		t.Fatalf("a mount without a token: %v", err)
	}
	if err := status("web", "status"); err == nil || !strings.Contains(err.Error(), "dfs auth token") {
		t.Errorf("dfs status on another machine: %v", err)
	}
	must(t, mount(token))
	want := random(3<<20, 1)
	must(t, os.WriteFile(filepath.Join(mnt, "f"), want, 0o644))
	c.scrape(t, c.line("db-1", []string{"dfs", "--masters", at[0]}), "db-3", []string{at[0] + ":7480", at[1] + ":7580"}, []string{h.all["web"].at("7680")})
	table, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	if strings.Contains(string(table), "dfs1-") {
		t.Error("the table of mounts shows the token")
	}
	must(t, os.MkdirAll(filepath.Join(mnt, "home/ann"), 0o755))
	must(t, os.WriteFile(filepath.Join(mnt, "home/ann/notes"), want[:500], 0o644))

	// A mount on the same machine sees one folder only.
	line := c.line("db-1", []string{"dfs", "--masters", at[0], "--timeout", "1m", "auth", "token", "--path", "/home/ann", "--name", "ann", "--uses", "1"})
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env, cmd.Stderr = certificatesIn(dir), os.Stderr
	limited, err := cmd.Output()
	must(t, err)
	ann := filepath.Join(dir, "ann")
	mkdir(t, ann)
	must(t, mountAt(strings.TrimSpace(string(limited)), ann))
	if got, err := os.ReadFile(filepath.Join(ann, "notes")); err != nil || string(got) != string(want[:500]) {
		t.Errorf("the limited mount reads %d bytes, %v", len(got), err)
	}
	must(t, writeSynced(filepath.Join(ann, "new"), want))
	if got, err := os.ReadFile(filepath.Join(mnt, "home/ann/new")); err != nil || string(got) != string(want) {
		t.Errorf("what the limited mount has written: %d bytes, %v", len(got), err)
	}
	must(t, exec.Command("mv", filepath.Join(mnt, "home/ann/notes"), filepath.Join(mnt, "notes")).Run())
	if list, err := os.ReadDir(ann); err != nil || len(list) != 1 || list[0].Name() != "new" {
		t.Errorf("the limited mount lists %v, %v", list, err)
	}
	for _, mnt := range []string{ann, mnt} {
		must(t, exec.Command("umount", mnt).Run())
	}

	// From here on no program needs the token.
	must(t, c.chunks[1].stop())
	c.chunks[1] = run("db-2", "chunk-2-again", append(servers[1], at[0])...)
	must(t, mount(at[1]))
	defer func() { // which does not wait for --op-timeout, although the certificate is revoked
		must(t, exec.Command("umount", mnt).Run())
		must(t, eventually(healthyTimeout, "the end of dfs-mount", func() error {
			if _, err := os.Stat(mnt + ".pid"); !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("its pid file: %v", err)
			}
			return nil
		}))
	}()
	if got, err := os.ReadFile(filepath.Join(mnt, "f")); err != nil || string(got) != string(want) {
		t.Errorf("%d of %d bytes, %v", len(got), len(want), err)
	}
	must(t, status("db-2", "auth", "revoke", "root@"+hostname(t)))
	if err := writeSynced(filepath.Join(mnt, "late"), want); !errors.Is(err, os.ErrPermission) && !errors.Is(err, syscall.EIO) {
		t.Errorf("write on a revoked mount: %v", err)
	}
	if _, err := os.ReadDir(mnt); !errors.Is(err, os.ErrPermission) {
		t.Errorf("list a revoked mount: %v", err)
	}
}

// combined runs a command line with its certificates in a folder. The error has what it printed.
func combined(dir string, line []string) error {
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = certificatesIn(dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func hostname(t *testing.T) string {
	name, err := os.Hostname()
	must(t, err)
	return name
}
