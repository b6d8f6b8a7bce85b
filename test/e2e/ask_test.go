package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestUsersSeeWhereTheirFilesAre runs dfs where as an ordinary user. This user has neither a certificate nor the addresses of the
// masters. The mount asks in the user's name, and the masters reply only about files that the user may read.
func TestUsersSeeWhereTheirFilesAre(t *testing.T) {
	t.Parallel()
	must(t, os.Chmod(binaries, 0o755))
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--secure"}})
	m := c.mount(t)
	const uid, team = 1000, 2000
	where := func(path string, args ...string) (string, error) {
		cmd := exec.Command(filepath.Join(binaries, "dfs"), append([]string{"where", path}, args...)...)
		cmd.Dir = "/"
		cmd.Env = append(certificatesIn(c.dir), "HOME=/nonexistent")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid, Groups: []uint32{team}}}
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, stderr.String())
		}
		return string(out), err
	}

	const blocks = 2500 // more extents than one answer of a mount has
	path := filepath.Join(m.dir, "readable")
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()
	for i := range int64(blocks) {
		_, err := f.WriteAt([]byte("block"), 2*i*4096)
		must(t, err)
	}
	// The file is still open, and no program has synced it.
	var v struct {
		Size    int
		Extents []struct {
			Offset    int
			Fragments []struct{ Server, State string }
		}
		More bool
	}
	seen := 0
	for next := 0; ; {
		out, err := where(path, "-o", "json", "--offset", fmt.Sprint(next))
		must(t, err)
		v.Extents = nil
		must(t, json.Unmarshal([]byte(out), &v))
		for _, e := range v.Extents {
			if e.Offset != 2*seen*4096 || len(e.Fragments) != 3 || e.Fragments[0].State != "ok" {
				t.Fatalf("extent %d: %+v", seen, e)
			}
			seen++
			next = e.Offset + 1 + 4096
		}
		if !v.More || len(v.Extents) == 0 {
			break
		}
	}
	if seen != blocks {
		t.Errorf("%d extents, want %d", seen, blocks)
	}

	file := func(name string, gid int, mode os.FileMode) string {
		path := filepath.Join(m.dir, name)
		must(t, os.WriteFile(path, []byte(name), mode))
		must(t, os.Chown(path, 0, gid))
		return path
	}
	if out, err := where(file("of the team", team, 0o640)); err != nil || !strings.Contains(out, "chunk-") {
		t.Errorf("a file of her group: %v, %q", err, out)
	}
	secret := file("secret", 0, 0o600)
	if out, err := where(secret); err == nil || !strings.Contains(err.Error(), "a user must be able to read it") {
		t.Errorf("a file that she may not read: %v, %q", err, out)
	}
	if _, err := where("/secret", "--root", "--masters", c.addrs[0]); err == nil || !strings.Contains(err.Error(), "dfs auth token") {
		t.Errorf("the masters answer without a certificate: %v", err)
	}
	if out, err := where(path, "--masters", c.addrs[0]); err != nil || !strings.Contains(out, "chunk-") {
		t.Errorf("with --masters: %v", err)
	}
	c.says(t, 0, "chunk-", "where", secret)
}
