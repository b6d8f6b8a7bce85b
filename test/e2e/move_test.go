package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// names is a hosts file of a test. Programs that use it run in a mount namespace of their own.
type names struct {
	file string
	of   map[string][]string // names of each host
}

// write writes the addresses that the hosts have now. The file stays the same, because it is mounted in place of others.
func (n *names) write(t *testing.T, h *hosts) {
	t.Helper()
	var text strings.Builder
	for host, all := range n.of {
		fmt.Fprintln(&text, h.all[host].ip, strings.Join(all, " "))
	}
	must(t, os.WriteFile(n.file, []byte(text.String()), 0o644))
}

// line makes a command line use the names. Its mount namespace drops the copies of other tests' mounts, because a copy
// keeps dfs-mount running after their unmount.
func (n *names) line(args []string) []string {
	const script = `umount --all --types fuse.dfs --lazy --no-canonicalize --internal-only 2>/dev/null
mount --bind "$0" /etc/hosts && exec "$@"`
	return append([]string{"unshare", "--mount", "sh", "-c", script, n.file}, args...)
}

// move gives a host another address.
func (h *hosts) move(name, ip string) error {
	o := h.all[name]
	err := errors.Join(
		runLine(inside(o.holder, "ip", "addr", "del", o.ip+"/24", "dev", "eth0")),
		runLine(inside(o.holder, "ip", "addr", "add", ip+"/24", "dev", "eth0")))
	o.ip = ip
	return err
}

// mountedIn reports whether the namespace of a process has a mount of dfs at dir.
func mountedIn(p *process, dir string) (root string, err error) {
	proc := fmt.Sprintf("/proc/%d/", p.cmd.Process.Pid)
	table, err := os.ReadFile(proc + "mountinfo")
	if err == nil && !strings.Contains(string(table), " "+dir+" ") {
		err = errors.New("not in the mount table")
	}
	return filepath.Join(proc, "root", dir), err
}

// TestMastersMove gives all masters other addresses, one after the other. One mount knows them by their first addresses,
// and another one by a name for all of them.
func TestMastersMove(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	c := newCluster(t, options{hosts: h, masterArgs: []string{"--listen", ":7400", "--gossip-listen", ":7401"}})
	n := &names{file: filepath.Join(c.dir, "hosts"), of: map[string][]string{"master-1": {"masters"}, "master-2": {"masters"}, "master-3": {"masters"}}}
	n.write(t, h)
	byAddress := c.mount(t)
	_, err := h.add("web")
	must(t, err)
	dir := filepath.Join(c.dir, "by-name")
	mkdir(t, dir)
	mount := func(name string) (*process, string) {
		t.Helper()
		p := &process{name: name, args: n.line(c.line("web", []string{"dfs-mount", "-f", "masters", dir})), log: filepath.Join(c.dir, name+".log")}
		must(t, p.start())
		t.Cleanup(func() { must(t, p.stop()) })
		root := ""
		must(t, eventually(healthyTimeout, "the mount "+name, func() (err error) { root, err = mountedIn(p, dir); return err }))
		return p, root
	}
	p, byName := mount("by-name-1")
	want := map[string][]byte{}
	same := func(dir string) {
		t.Helper()
		for name, data := range want {
			if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("%s: %d of %d bytes, %v", name, len(got), len(data), err)
			}
		}
	}
	for i, m := range c.masters {
		must(t, m.stop())
		must(t, h.move(m.name, fmt.Sprintf("10.99.0.%d", 101+i)))
		n.write(t, h)
		must(t, m.start())
		c.addrs[i] = h.all[m.name].at("7400")
		must(t, c.waitHealthy(healthyTimeout))
		c.findsAddresses(t)
		for j, dir := range []string{byAddress.dir, byName} {
			name := fmt.Sprint(i, j)
			want[name] = random(100_000, uint64(2*i+j))
			must(t, writeSynced(filepath.Join(dir, name), want[name]))
		}
		same(byAddress.dir)
		same(byName)
	}
	// The same command mounts again.
	must(t, p.stop())
	_, byName = mount("by-name-2")
	same(byName)
}

// TestMastersWithNamesMoveAtOnce starts masters that advertise names, all with other addresses.
func TestMastersWithNamesMoveAtOnce(t *testing.T) {
	t.Parallel()
	h := newHosts(t)
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755))
	c := &cluster{dir: dir, hosts: h}
	c.endWith(t)
	n := &names{file: filepath.Join(dir, "hosts"), of: map[string][]string{}}
	_, err := h.add("admin")
	must(t, err)
	var peers []string
	for i := range 3 {
		name := fmt.Sprint("db-", i+1)
		_, err := h.add(name)
		must(t, err)
		n.of[name] = []string{name}
		peers = append(peers, fmt.Sprintf("%s=%s:7400", name, name))
	}
	n.write(t, h)
	run := func(host, name string, args ...string) *process {
		p := &process{name: name, args: n.line(c.line(host, args)), log: filepath.Join(dir, name+".log")}
		return p
	}
	for i := range 3 {
		name := fmt.Sprint("db-", i+1)
		m := run(name, name, "dfs-master", "--name", name, "--dir", filepath.Join(dir, name), "--advertise", name, "--expected", "3", "--admin-listen", "")
		if m.first = []string{"--join", "db-1"}; i == 0 {
			m.first = []string{"--bootstrap", "--peers", strings.Join(peers, ",")}
		}
		s := run(name, "chunk-"+name, "dfs-chunk", "--name", "chunk-"+name, "--dir", filepath.Join(dir, "chunk-"+name), "--masters", "db-1,db-2,db-3", "--admin-listen", "")
		c.masters, c.chunks = append(c.masters, m), append(c.chunks, s)
	}
	must(t, c.startAll())
	healthy := func() error {
		return combined(dir, n.line(c.line("admin", []string{"dfs", "--masters", "db-1,db-2,db-3", "--timeout", "5s", "status"})))
	}
	must(t, eventually(healthyTimeout, "a healthy cluster", healthy))
	for _, p := range c.all() {
		must(t, p.stop())
	}
	for i := range 3 {
		must(t, h.move(fmt.Sprint("db-", i+1), fmt.Sprintf("10.99.0.%d", 101+i)))
	}
	n.write(t, h)
	must(t, c.startAll())
	must(t, eventually(healthyTimeout, "a healthy cluster at its new addresses", healthy))
}
