package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestClusterGetsCertificatesUnderLoad switches a cluster that was made without certificates.
func TestClusterGetsCertificatesUnderLoad(t *testing.T) {
	c := newCluster(t, options{masterArgs: []string{"--insecure"}, noToken: true})
	c.secure(t, "")
}

// auth runs 'dfs auth' as root on a machine of a master. The command must end with an exit code.
func (c *cluster) auth(code int, words ...string) (string, error) {
	line := c.line("admin", append([]string{"dfs", "--masters", strings.Join(c.addrs, ","), "--timeout", "30s", "auth"}, words...))
	out, err := exec.Command(line[0], line[1:]...).CombinedOutput()
	got := 0
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		got, err = exit.ExitCode(), nil
	}
	if got != code && err == nil {
		err = fmt.Errorf("exit code %d, want %d", got, code)
	}
	if err != nil {
		return "", fmt.Errorf("dfs auth %s: %w: %s", strings.Join(words, " "), err, out)
	}
	return string(out), nil
}

// unsure waits until so many sessions have no certificate, and no daemon is without one.
func (c *cluster) unsure(t *testing.T, sessions int) {
	t.Helper()
	must(t, eventually(healthyTimeout, "a certificate for each program", func() error {
		text, err := c.auth(0, "status", "-o", "json")
		if err != nil {
			return err
		}
		var v struct {
			Daemons  []string `json:"daemons_without_certificate"`
			Sessions []any    `json:"sessions_without_certificate"`
		}
		if err := json.Unmarshal([]byte(text), &v); err != nil {
			return err
		}
		if len(v.Daemons) > 0 || len(v.Sessions) != sessions {
			return fmt.Errorf("none have %v and %v", v.Daemons, v.Sessions)
		}
		return nil
	}))
}

// secure gives an open cluster certificates, requires them, replaces the authority and opens the cluster again, while
// programs work on a mount. older is the folder with the programs of a version without certificates; empty: there are none.
func (c *cluster) secure(t *testing.T, older string) {
	t.Helper()
	auth := func(code int, words ...string) {
		t.Helper()
		_, err := c.auth(code, words...)
		must(t, err)
	}
	m := c.mount(t)
	dir := filepath.Join(m.dir, "secured")
	mkdir(t, dir)
	l := startWork(t, dir)
	var released *mount
	var programs *checkedWork
	this, n := binaries, 0
	if older != "" {
		binaries, n = older, 1
		released = c.mount(t)
		binaries = this
		dir := filepath.Join(released.dir, "released")
		mkdir(t, dir)
		programs = startWork(t, dir)
	}
	auth(0, "enable")
	l.goesOn(t)
	c.unsure(t, n)
	if released != nil {
		programs.goesOn(t)
		auth(5, "require")
		programs.goesOn(t)
		programs.finish(t)
		must(t, released.remove())
		c.unsure(t, 0)
	}
	auth(0, "require")
	l.goesOn(t)
	said, err := c.auth(0, "enable", "--new-ca")
	must(t, err)
	contains(t, said, "S3 keys keep their secrets")
	l.goesOn(t)
	c.unsure(t, 0)
	auth(0, "require")
	l.goesOn(t)
	if older != "" {
		binaries = older
		if _, err := c.tryMount("no-wait"); err == nil {
			t.Error("a mount of a version without certificates is let in")
		}
		binaries = this
	}
	auth(0, "offer")
	l.goesOn(t)
	if older != "" {
		binaries = older
		again := c.mount(t)
		binaries = this
		programs.check(t, filepath.Join(again.dir, "released"))
	}
	must(t, c.waitHealthy(healthyTimeout))
	l.finish(t)
}
