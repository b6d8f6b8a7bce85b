package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// hosts are the machines of a test: network namespaces, joined by a bridge in one more. Each namespace exists
// as long as the process that waits in it. So none stays when a test is killed.
type hosts struct {
	bridge *exec.Cmd
	all    map[string]*host
	shell  *shell

	// Addresses of the nth host, with the length of the prefix.
	ip    func(n int) string
	aside func(n int) string // on its first network, where no other host is; nil: it has one network
}

// shell runs commands for a test whose programs have files open on mounts. A child of the test itself would
// close those files first, and wait for the very servers that the command is to bring back.
type shell struct {
	mu  sync.Mutex
	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Reader
}

func newShell(args []string) (*shell, error) {
	s := &shell{cmd: exec.Command(args[0], args[1:]...)}
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := s.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	s.in, s.out = in, bufio.NewReader(out)
	return s, onStarter(s.cmd.Start)
}

// run runs one line.
func (s *shell) run(line string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := fmt.Fprintf(s.in, "%s 2>/dev/null >&2; echo $?\n", line); err != nil {
		return err
	}
	answer, err := s.out.ReadString('\n')
	if err == nil && answer != "0\n" {
		err = fmt.Errorf("exit code %s", strings.TrimSpace(answer))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", line, err)
	}
	return nil
}

// at is a port of a host.
func (o *host) at(port string) string { return net.JoinHostPort(o.ip, port) }

type host struct {
	ip     string
	holder *exec.Cmd
	port   string // of the bridge
}

// newHosts makes the network; it ends with the test.
func newHosts(t *testing.T) *hosts {
	t.Helper()
	h := &hosts{all: map[string]*host{}, ip: func(n int) string { return fmt.Sprintf("10.99.0.%d/24", n) }}
	t.Cleanup(func() {
		for _, o := range h.all {
			end(o.holder)
		}
		if h.shell != nil {
			end(h.shell.cmd)
		}
		if h.bridge != nil {
			end(h.bridge)
		}
	})
	var err error
	h.bridge, err = namespace()
	must(t, err)
	if err := runLine(inside(h.bridge, "ip", "link", "add", "br0", "type", "bridge")); err != nil {
		t.Skipf("this machine lacks bridges between network namespaces: %v", err)
	}
	must(t, runLine(inside(h.bridge, "ip", "link", "set", "br0", "up")))
	h.shell, err = newShell(inside(h.bridge, "sh"))
	must(t, err)
	return h
}

func end(c *exec.Cmd) {
	_ = c.Process.Kill()
	_ = c.Wait()
}

// namespace starts a process that waits in a namespace of its own.
func namespace() (*exec.Cmd, error) {
	c := exec.Command("sleep", "infinity")
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNET}
	if err := onStarter(c.Start); err != nil {
		return nil, fmt.Errorf("a network namespace: %w", err)
	}
	return c, nil
}

// inside is a command line that runs in the namespace of a process.
func inside(holder *exec.Cmd, args ...string) []string {
	return append([]string{"nsenter", "-t", strconv.Itoa(holder.Process.Pid), "-n"}, args...)
}

func runLine(args []string) error {
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// add makes a host, or finds it.
func (h *hosts) add(name string) (*host, error) {
	if o := h.all[name]; o != nil {
		return o, nil
	}
	holder, err := namespace()
	if err != nil {
		return nil, err
	}
	n := len(h.all) + 1
	o := &host{holder: holder, port: fmt.Sprint("port", n)}
	o.ip, _, _ = strings.Cut(h.ip(n), "/")
	h.all[name] = o
	var lines [][]string
	if h.aside != nil {
		lines = [][]string{
			inside(holder, "ip", "link", "add", "aside", "type", "veth", "peer", "name", "nobody"),
			inside(holder, "ip", "addr", "add", h.aside(n), "dev", "aside"),
			inside(holder, "ip", "link", "set", "aside", "up"),
			inside(holder, "ip", "link", "set", "nobody", "up"),
		}
	}
	for _, line := range append(lines, [][]string{
		{"ip", "link", "add", o.port, "netns", strconv.Itoa(h.bridge.Process.Pid), "type", "veth", "peer", "name", "eth0", "netns", strconv.Itoa(holder.Process.Pid)},
		inside(h.bridge, "ip", "link", "set", o.port, "master", "br0", "up"),
		inside(holder, "ip", "addr", "add", h.ip(n), "dev", "eth0", "nodad"), // else one of IPv6 is of no use for a second
		inside(holder, "ip", "link", "set", "eth0", "up"),
		inside(holder, "ip", "link", "set", "lo", "up"),
	}...) {
		if err := runLine(line); err != nil {
			return nil, err
		}
	}
	return o, nil
}

// cut disconnects a host from all others, as if its cable was pulled, or connects it again.
func (h *hosts) cut(name string, cut bool) error {
	state := "up"
	if cut {
		state = "down"
	}
	return h.shell.run("ip link set " + h.all[name].port + " " + state)
}

// part drops all that one host sends to another. Neither notices. It lasts until join.
func (h *hosts) part(from, to string) error {
	rules := "add table ip parted; add chain ip parted in { type filter hook input priority 0; }; add rule ip parted in ip saddr " + h.all[from].ip + " drop"
	return h.shell.run(strings.Join(inside(h.all[to].holder, "nft"), " ") + " '" + rules + "'")
}

// join ends all partitions towards a host.
func (h *hosts) join(to string) error {
	return h.shell.run(strings.Join(inside(h.all[to].holder, "nft", "flush", "ruleset"), " "))
}
