package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/disk"
	"dfs/test/lostfs"
)

// dropLarge makes a host lose the large packets that match a rule of nftables, as a switch with too small an MTU does.
func (h *hosts) dropLarge(to, match string) error {
	rules := "add table ip parted; add chain ip parted in { type filter hook input priority 0; }; add rule ip parted in " + match + " meta length gt 1400 drop"
	return h.shell.run(strings.Join(inside(h.all[to].holder, "nft"), " ") + " '" + rules + "'")
}

// The answers of followers are small, so Raft by itself keeps such a leader.
func TestLeaderThatGetsNoLargePacketsIsReplaced(t *testing.T) {
	t.Parallel()
	tool(t, "nft", "nftables")
	c := newCluster(t, options{hosts: newHosts(t)})
	m, leader := c.mount(t), c.leader(t)
	must(t, c.hosts.dropLarge(leader.name, ""))
	began := time.Now()
	must(t, os.Mkdir(m.dir+"/t", 0o755))
	for i := range 100 {
		must(t, os.WriteFile(fmt.Sprint(m.dir, "/t/", i), nil, 0o644))
	}
	command(t, "", "sync", m.dir+"/t")
	t.Logf("the program took %v", time.Since(began))
	must(t, eventually(time.Minute, "another leader that names the last one", func() error {
		if out, code := c.admin(t, "status"); code != 3 || !strings.Contains(out, "master "+leader.name+" at") {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	}))
	if c.leader(t) == leader {
		t.Errorf("%s still leads", leader.name)
	}
	must(t, c.hosts.join(leader.name))
}

// The admin's machine is cut from the leader, and loses the large packets to one chunk server and from another.
func TestStatusAndDoctorOnAMachineThatLosesLargePackets(t *testing.T) {
	t.Parallel()
	tool(t, "nft", "nftables")
	c := newCluster(t, options{hosts: newHosts(t)})
	for verb, parts := range map[string][]string{
		"status": {"a majority of the masters has a leader", "which this machine cannot reach", "MTU"},
		"doctor": {"chunk server chunk-2 at", "large packets from it are lost", "chunk server chunk-3 at", "large packets to it are lost"},
	} {
		must(t, eventually(time.Minute, "the diagnosis", func() error { // a busy machine may have an election meanwhile
			leader := c.leader(t).name
			must(t, c.hosts.part("admin", leader))
			must(t, c.hosts.dropLarge("admin", "ip saddr "+c.hosts.all["chunk-2"].ip))
			must(t, c.hosts.dropLarge("chunk-3", "ip saddr "+c.hosts.all["admin"].ip))
			out, code := c.admin(t, verb, "--timeout", "3s")
			must(t, errors.Join(c.hosts.join(leader), c.hosts.join("admin"), c.hosts.join("chunk-3")))
			for _, part := range parts {
				if code == 0 || !strings.Contains(out, part) || strings.Contains(out, "recover") || strings.Contains(out, "chunk-1") {
					return fmt.Errorf("exit code %d, want %q: %s", code, part, out)
				}
			}
			return nil
		}))
	}
}

func TestHealthzOfAMasterFailsWhileItsDiskHangs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	bad, err := lostfs.Mount(dir)
	must(t, err)
	t.Cleanup(func() { must(t, bad.Unmount()) })
	ports, err := freePorts(1)
	must(t, err)
	addr := fmt.Sprint("127.0.0.1:", ports[0])
	c := newCluster(t, options{masters: 1, masterArgs: []string{"--admin-listen", addr}, masterDir: func(int) string { return dir + "/data" }})
	await := func(well bool) {
		t.Helper()
		must(t, eventually(time.Minute, "the answer of /healthz", func() error {
			reply, err := http.Get("http://" + addr + "/healthz")
			if err != nil {
				return err
			}
			defer reply.Body.Close()
			if (reply.StatusCode == http.StatusOK) != well {
				return errors.New(reply.Status)
			}
			return nil
		}))
	}
	await(true)
	thawed := make(chan struct{})
	thaw := sync.OnceFunc(func() { close(thawed) })
	defer thaw()
	bad.Fail(disk.Rule{Op: disk.OpSync, Path: "*", Do: func() { <-thawed }})
	c.admin(t, "config", "set", "repair-after=1h", "--timeout", "2s") // Raft then waits for the disk, and no status comes
	await(false)
	must(t, eventually(time.Minute, "the disk in the status", func() error {
		if out, _ := c.admin(t, "status", "--timeout", "1s"); !strings.Contains(out, "DISK_HUNG") || !strings.Contains(out, "master-1") {
			return errors.New(out)
		}
		return nil
	}))
	thaw()
	await(true)
}
