package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// An admin makes a tenant as the guide says, and its programs run into their limits. Their calls would take minutes, which
// would show in each call that waited for one.
func TestLimitedTenantWaitsAloneAndCanBeStopped(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	neighbour := c.mount(t)
	folder := neighbour.dir + "/acme"
	must(t, errors.Join(os.Mkdir(folder, 0o755), writeSynced(folder+"/large", make([]byte, 64<<20))))
	c.says(t, 0, "", "auth", "require")
	tenant := c.mount(t, c.token(t, "--path", "/acme", "--name", "acme"), "op-timeout=20s")
	c.says(t, 0, "acme  client  100.0 KiB  122.1 KiB  none", "rate", "set", "--client", "acme", "--read", "100 KiB/s", "--write", "1Mbit")

	type row struct {
		Now, Total struct {
			Waited float64 `json:"waited_seconds"`
		}
		Sessions int
	}
	await := func(what string, so func(row) bool) {
		t.Helper()
		must(t, eventually(time.Minute, what, func() error {
			var list struct{ Limits []row }
			if c.asJSON(t, "dfs.rates/v1", &list, "rate", "list"); !so(list.Limits[0]) {
				time.Sleep(300 * time.Millisecond)
				return fmt.Errorf("the list has %+v", list)
			}
			return nil
		}))
	}
	await("the mount's share", func(r row) bool { return r.Sessions == 1 })
	start := func(line string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", "exec "+line)
		cmd.Dir = tenant.dir
		must(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		return cmd
	}
	soon := func(what string, fn func() error) {
		t.Helper()
		began := time.Now()
		if must(t, fn()); time.Since(began) > 30*time.Second {
			t.Errorf("%s has taken %v", what, time.Since(began))
		}
	}
	programs := []*exec.Cmd{start("dd if=/dev/zero of=flood bs=32M count=100")}
	await("the second part of a write", func(r row) bool { return r.Total.Waited > 0 })
	programs = append(programs, start("dd if=/dev/zero of=direct bs=32M count=100 oflag=direct"),
		start("dd if=large of=/dev/null bs=32M iflag=direct"), start("dd if=large of=/dev/null bs=32M"))
	await("waiting programs", func(r row) bool { return r.Now.Waited > 2.5 })
	soon("a look at a file within a write", func() error {
		info, err := os.Stat(folder + "/flood")
		if err == nil && info.Size() != 32<<20 {
			err = fmt.Errorf("it has %d bytes, and not those of one call", info.Size())
		}
		return err
	})
	soon("a write to a file that the tenant reads", func() error { return writeSynced(folder+"/large", make([]byte, 32<<20)) })
	soon("a snapshot", func() error { c.says(t, 0, "", "snapshot", "create", "now"); return nil })
	pageShows(t, c.browser(t, c.addrs[0]), "Rate limits", "client acme", "of 122.1 KiB/s")
	for _, p := range programs {
		soon("Ctrl-C", func() error { _ = p.Process.Signal(syscall.SIGINT); _ = p.Wait(); return nil })
	}
	if info, err := os.Stat(folder + "/flood"); err != nil || info.Size() >= 64<<20 {
		t.Errorf("Ctrl-C has let the second call through: %v, %v", info, err)
	}

	// A waiting change holds the kernel's lock on its folder, which the mount needs to forget the names there.
	c.says(t, 0, "none    none     20", "rate", "set", "--client", "acme", "--read", "none", "--write", "0", "--operations", "20/s")
	start("sh -c 'while :; do : >new; rm -f new; done'")
	must(t, eventually(time.Minute, "dfs top", func() error {
		var top struct {
			Rows []struct {
				Name    string
				Limited float64 `json:"limited_seconds"`
			}
		}
		if c.asJSON(t, "dfs.top/v1", &top, "top", "--for", "1s", "--sort", "limited"); len(top.Rows) == 0 || top.Rows[0].Limited == 0 || !strings.HasSuffix(top.Rows[0].Name, tenant.dir) {
			return fmt.Errorf("it has %+v", top)
		}
		return nil
	}))
	for i := range 5 {
		soon("a change of the tenant's folder", func() error { return os.Mkdir(fmt.Sprint(folder, "/", i), 0o755) })
	}
	c.says(t, 0, "none", "rate", "remove", "--client", "acme")
	c.says(t, 0, `"limits": []`, "rate", "list", "-o", "json")
	c.says(t, 0, `rate limit of client "acme": read none, write none, operations 20/s`, "auth", "log")
}
