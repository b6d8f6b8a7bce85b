package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// TestDaemonsFindTheirAddresses: daemons that listen on all addresses advertise one that other hosts can reach,
// also after a restart.
func TestDaemonsFindTheirAddresses(t *testing.T) {
	t.Parallel() // it mostly waits
	for _, n := range []struct {
		name   string
		ip     func(host int) string
		aside  func(host int) string
		gossip string
	}{
		{name: "public addresses only", ip: func(n int) string { return fmt.Sprintf("203.0.113.%d/24", n) }, gossip: ":7401"},
		{name: "IPv6 only", ip: func(n int) string { return fmt.Sprintf("2001:db8::%x/64", n) }, gossip: "[::]:7401"},
		{name: "two networks", ip: func(n int) string { return fmt.Sprintf("10.99.0.%d/24", n) },
			aside: func(n int) string { return fmt.Sprintf("192.0.2.%d/24", n) }, gossip: "0.0.0.0:7401"},
	} {
		t.Run(n.name, func(t *testing.T) {
			h := newHosts(t)
			h.ip, h.aside = n.ip, n.aside
			flags := []string{"--listen", ":7400", "--gossip-listen", n.gossip}
			c := newCluster(t, options{hosts: h, masterArgs: flags, chunkArgs: flags})
			c.findsAddresses(t)
			data := random(300_000, 1)
			must(t, os.WriteFile(filepath.Join(c.mount(t).dir, "f"), data, 0o644))
			for _, p := range []*process{c.masters[1], c.chunks[1]} {
				must(t, p.stop())
				must(t, p.start())
			}
			must(t, c.waitHealthy(healthyTimeout))
			c.findsAddresses(t)
			if got, err := os.ReadFile(filepath.Join(c.mount(t).dir, "f")); err != nil || !bytes.Equal(got, data) {
				t.Errorf("another mount reads %d bytes: %v", len(got), err)
			}
		})
	}
}

// findsAddresses checks the daemons' addresses in `dfs status`.
func (c *cluster) findsAddresses(t *testing.T) {
	t.Helper()
	s, err := c.status(healthyTimeout)
	must(t, err)
	var masters []string
	for _, m := range s.Masters {
		masters = append(masters, m.Addr)
	}
	if !slices.Equal(masters, c.addrs) {
		t.Errorf("masters are at %v, want %v", masters, c.addrs)
	}
	for _, x := range s.Servers {
		if want := c.hosts.all[x.Name].at("7400"); x.Addr != want || x.Total == 0 {
			t.Errorf("%s is at %s with %d bytes, want %s and some", x.Name, x.Addr, x.Total, want)
		}
	}
}

// TestDaemonWithoutAnAddressLeavesNoData: the daemon says what to do, and leaves no folder. So a later start is
// the first one.
func TestDaemonWithoutAnAddressLeavesNoData(t *testing.T) {
	t.Parallel()
	alone, err := namespace()
	must(t, err)
	t.Cleanup(func() { end(alone) })
	must(t, runLine(inside(alone, "ip", "link", "set", "lo", "up")))
	dir := t.TempDir()
	refuse := func(what, want string, more ...string) {
		t.Helper()
		for name, peers := range map[string]string{"dfs-master": "--join", "dfs-chunk": "--masters"} {
			line := inside(alone, filepath.Join(binaries, name), "--name", "x", "--dir", filepath.Join(dir, name), "--admin-listen", "", peers, "203.0.113.1")
			refused(t, name+" "+what, want, append(line, more...)...)
		}
	}
	refuse("without a network", "set --advertise HOST:PORT")
	must(t, runLine(inside(alone, "ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1")))
	must(t, runLine(inside(alone, "ip", "link", "set", "eth0", "up")))
	must(t, runLine(inside(alone, "ip", "addr", "add", "203.0.113.2/24", "dev", "eth0")))
	refuse("on loopback", "set --advertise HOST:PORT", "--listen", "127.0.0.1:7400")
	refuse("with its gossip on loopback", "set --gossip-advertise HOST:PORT", "--gossip-listen", "127.0.0.1:7401")
	refuse("with all addresses as its own", "want the one by which", "--advertise", "0.0.0.0:7400")
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v is left: %v", left, err)
	}
}

// TestDataBelowAReadOnlyImage: daemons run even if a folder above their data is on a file system that refuses
// to sync, as squashfs does. Here it is procfs, which each machine has.
func TestDataBelowAReadOnlyImage(t *testing.T) {
	image := filepath.Join(t.TempDir(), "image")
	mkdir(t, image)
	must(t, unix.Mount("proc", image, "proc", 0, ""))
	t.Cleanup(func() { must(t, unix.Unmount(image, unix.MNT_DETACH)) })
	d, err := os.Open(image)
	must(t, err)
	err = d.Sync()
	must(t, d.Close())
	if err == nil {
		t.Fatal("procfs syncs: this test needs a file system that does not")
	}
	disk := filepath.Join(image, "fs") // a folder of procfs
	must(t, unix.Mount("dfs-e2e", disk, "tmpfs", 0, "size=1G"))
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	in := func(kind string) func(int) string {
		return func(i int) string { return filepath.Join(disk, "var", "lib", fmt.Sprint(kind, i)) }
	}
	c := newCluster(t, options{masters: 1, masterDir: in("master"), chunkDir: in("chunk")})
	must(t, os.WriteFile(filepath.Join(c.mount(t).dir, "f"), random(1000, 1), 0o644))
}
