package mounthost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dfs/client"
	"dfs/test/cluster"
)

// holdings counts the descriptors and mappings that a process has of mounts.
func (p *process) holdings() (n int) {
	fds, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.pid))
	for _, fd := range fds {
		if to, _ := os.Readlink(fd); to == "/dev/fuse" || strings.Contains(to, "memfd:dfs") {
			n++
		}
	}
	return n
}

func TestCallsCanBeRepeatedAndLeaveNothing(t *testing.T) {
	n := startNode(t, cluster.Options{}, role{})
	a := n.mount("a")
	n.mount("a")
	refused := func(verb string, s Spec, want string) {
		if t.Helper(); !strings.Contains(n.host.ask(verb, s).Err, want) {
			t.Errorf("%s %+v: want an error with %q", verb, s, want)
		}
	}
	refused("mount", Spec{ID: "a", Mountpoint: a, ReadOnly: true}, "mounted already")
	refused("mount", Spec{ID: "b", Mountpoint: a}, "mounted already")
	refused("mount", Spec{ID: "b", Mountpoint: "here"}, "begins with /")
	refused("mount", Spec{ID: "b", Mountpoint: a + "-absent"}, "no such file")
	f := open(t, a+"/f", 0)
	_, err := f.WriteString("unsynced")
	check(t, err)
	refused("unmount", n.spec("a"), "busy")
	check(t, f.Close())
	n.upgrade(syscall.SIGTERM)
	n.host.do("unmount", n.spec("a"))
	if n.host.do("unmount", n.spec("a")).Has {
		t.Error("the host still has the mount")
	}

	behind := n.mount("behind")
	check(t, errors.Join(holds(behind+"/f", []byte("unsynced")), syscall.Unmount(behind, 0)))
	n.cluster.Eventually("nothing is left", func() error {
		records, _ := filepath.Glob(filepath.Join(n.role.Dir, "mounts", "*.json"))
		status, err := n.cluster.Status()
		if left := n.host.holdings() + n.keeper.holdings(); left > 0 || len(records) > 0 || len(status.GetSessions()) > 0 {
			return fmt.Errorf("%d descriptors, %d records, %d sessions", left, len(records), len(status.GetSessions()))
		}
		return err
	})
}

func TestUnmountEndsACopyInAnotherPlace(t *testing.T) {
	n := startNode(t, cluster.Options{}, role{})
	a, copied := n.mount("a"), n.spec("copy").Mountpoint
	check(t, errors.Join(os.Mkdir(copied, 0o755), syscall.Mount(a, copied, "", syscall.MS_BIND, ""), os.WriteFile(copied+"/f", []byte("x"), 0o644)))
	n.host.do("unmount", n.spec("a"))
	if err := os.Mkdir(copied+"/late", 0o755); !errors.Is(err, syscall.ENOTCONN) && !errors.Is(err, syscall.ECONNABORTED) {
		t.Errorf("the copy after the unmount: %v", err)
	}
	check(t, holds(n.mount("a")+"/f", []byte("x")))
}

func TestOptions(t *testing.T) {
	c, f, err := Spec{Options: []string{" NoAtime, ro", "OP_TIMEOUT = 10S", "noexec", "read-ahead=128K", "defaults,_netdev"}}.configs()
	if err != nil || c.Atime != client.NoAtime || !f.ReadOnly || c.Restrict == 0 || c.OpTimeout.Seconds() != 10 || f.ReadAhead != 128<<10 || fmt.Sprint(f.Options) != "[noexec]" {
		t.Errorf("%+v, %+v, %v", c, f, err)
	}
	for _, word := range []string{"fd=3", "op-timeout", "op-timeout=0s", "read-ahead=1", "ro=false", "notify"} {
		if err := (Spec{Options: []string{word}}).Check(); !errors.Is(err, ErrSpec) || !strings.Contains(err.Error(), word) {
			t.Errorf("%s: %v", word, err)
		}
	}
}
