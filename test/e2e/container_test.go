package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// startContainer is the script that a shell runs in its own namespaces. It makes a folder the root, with /proc,
// /dev and a volume, and starts the program there.
const startContainer = `set -eu
root=$1 volume=$2
mount --rbind "$root" "$root" # pivot_root wants a mount
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --bind "$volume" "$root/data"
cd "$root"
pivot_root . old
cd /
exec /bin/busybox sh -c 'umount -l /old && exec /bin/busybox sh /app/program'
`

// containerProgram checks all its files and mounts each time it reads a line. It answers with one line, which
// says what is wrong.
const containerProgram = `cd /app
exec 5<open
echo started
while read -r line; do
  wrong=
  for point in /proc /dev /data; do
    grep -q " $point " /proc/self/mountinfo || wrong="$wrong $point is not mounted;"
  done
  [ -c /dev/null ] || wrong="$wrong no /dev/null;"
  name=$(readlink /proc/self/fd/5) || wrong="$wrong readlink fails;"
  [ "$name" = /app/open ] || wrong="$wrong the open file is called '$name';"
  here=$(/bin/busybox pwd) || wrong="$wrong getcwd fails;"
  [ "$here" = /app ] || wrong="$wrong the working folder is called '$here';"
  [ "$(cat /etc/layer)" = image ] || wrong="$wrong a file of the image cannot be read;"
  ls -R /etc >/dev/null || wrong="$wrong a folder of the image cannot be listed;"
  { mkdir made && echo "$line" >made/file && mv made moved && [ "$(cat moved/file)" = "$line" ] && rm -r moved; } || wrong="$wrong files cannot be made;"
  echo "$line" >>/data/lines || wrong="$wrong the volume cannot be written;"
  echo "$line:$wrong"
done
`

// container is a program with its own root and mounts.
type container struct {
	name   string
	volume string // below the folder of each mount
	in     io.WriteCloser
	out    *bufio.Reader
	errors string // the file that has them
	lines  []string
}

// image makes the root folder of a container: a static shell, and where things are mounted.
func image(t *testing.T, root string) {
	t.Helper()
	busybox := tool(t, "busybox", "busybox-static") // without libraries
	for _, name := range []string{"bin", "etc/below", "app", "proc", "dev", "data", "old"} {
		mkdir(t, filepath.Join(root, name))
	}
	program, err := os.ReadFile(busybox)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(root, "bin", "busybox"), program, 0o755))
	for _, name := range []string{"cat", "grep", "ls", "mkdir", "mv", "readlink", "rm", "umount"} {
		must(t, os.Symlink("busybox", filepath.Join(root, "bin", name)))
	}
	for name, text := range map[string]string{"etc/layer": "image\n", "app/program": containerProgram, "app/open": "open"} {
		must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
}

// runContainer starts a program in a root folder; it ends with the test.
func runContainer(t *testing.T, m *mount, name, root, volume string) *container {
	t.Helper()
	c := &container{name: name, volume: volume}
	mkdir(t, filepath.Join(m.dir, c.volume))
	log, err := os.CreateTemp(t.TempDir(), "container-")
	must(t, err)
	defer log.Close()
	c.errors = log.Name()
	cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--propagation", "private", "sh", "-c", startContainer, "sh", root, filepath.Join(m.dir, c.volume))
	cmd.Dir, cmd.Stderr = "/", log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.in, err = cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	c.out = bufio.NewReader(out)
	must(t, onStarter(cmd.Start))
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // unshare then kills its child, and with that all of its namespace
		_ = cmd.Wait()
	})
	if line := c.answer(t); line != "started" {
		t.Fatalf("%s: %q; %s", name, line, lastLines(c.errors, 5))
	}
	return c
}

func (c *container) answer(t *testing.T) string {
	t.Helper()
	type answer struct {
		line string
		err  error
	}
	got := make(chan answer, 1)
	go func() {
		line, err := c.out.ReadString('\n')
		got <- answer{strings.TrimSuffix(line, "\n"), err}
	}()
	select {
	case a := <-got:
		if a.err != nil {
			t.Fatalf("%s has ended: %v; %s", c.name, a.err, lastLines(c.errors, 5))
		}
		return a.line
	case <-time.After(time.Minute):
		t.Fatalf("%s does not answer; %s", c.name, lastLines(c.errors, 5))
		return ""
	}
}

// check has the program check its files and mounts.
func (c *container) check(t *testing.T, after string) {
	t.Helper()
	line := fmt.Sprintf("%d %s", len(c.lines), after)
	c.lines = append(c.lines, line)
	_, err := fmt.Fprintln(c.in, line)
	must(t, err)
	if got := c.answer(t); got != line+":" {
		t.Errorf("%s, after %s; %s", c.name, got, lastLines(c.errors, 3))
	}
}

// containers are three programs on a mount: one with a folder as the root, one with an overlay whose lower
// layer is on the mount, and one whose layers are all on the mount.
type containers []*container

func startContainers(t *testing.T, m *mount, name string) (all containers) {
	t.Helper()
	path := func(layer string) string { return filepath.Join(m.dir, name, layer) }
	for _, root := range []string{"folder", "image"} {
		image(t, path(root))
	}
	mkdir(t, path("upper"))
	mkdir(t, path("work"))
	scratch := t.TempDir()
	command(t, "/", "mount", "-t", "tmpfs", "scratch", scratch) // an upper layer may not be on an overlay, and /tmp is one in some containers
	t.Cleanup(func() { must(t, umount(scratch, stopTimeout)) })
	overlay := func(name, upper, work string) string {
		t.Helper()
		point := filepath.Join(scratch, name)
		for _, dir := range []string{point, upper, work} {
			mkdir(t, dir)
		}
		command(t, "/", "mount", "-t", "overlay", "overlay", "-o", fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", path("image"), upper, work), point)
		t.Cleanup(func() { must(t, umount(point, stopTimeout)) })
		return point
	}
	for kind, root := range map[string]string{
		"folder":          path("folder"),
		"lower layer":     overlay("lower", filepath.Join(scratch, "upper"), filepath.Join(scratch, "work")),
		"lower and upper": overlay("both", path("upper"), path("work")),
	} {
		all = append(all, runContainer(t, m, kind, root, filepath.Join(name, "volumes", kind)))
	}
	return all
}

// check has all programs check their files and mounts.
func (all containers) check(t *testing.T, after string) {
	t.Helper()
	for _, c := range all {
		c.check(t, after)
	}
	if t.Failed() {
		t.FailNow() // a lost file or mount does not come back
	}
}

// TestContainersKeepTheirMountsAndFiles runs containers whose root, image layers and volumes lie on a
// mount. They keep /proc, /dev, their volume, their open files and their working folder, whatever
// other mounts and the cluster do.
func TestContainersKeepTheirMountsAndFiles(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{})
	m, other := c.mount(t, "suid", "dev"), c.mount(t)
	for i, event := range []struct {
		name   string
		long   bool
		happen func(t *testing.T, all containers, dir string)
	}{
		{"another mount changes files", false, func(t *testing.T, all containers, dir string) {
			for _, below := range []string{"..", ".", "folder", "folder/app", "volumes", "volumes/folder"} {
				made, moved := filepath.Join(other.dir, dir, below, "made by another mount"), filepath.Join(other.dir, dir, below, "moved by another mount")
				must(t, os.WriteFile(made, nil, 0o644))
				all.check(t, "a new file")
				must(t, errors.Join(os.Rename(made, moved), os.Remove(moved), os.Mkdir(made, 0o755), os.Remove(made)))
				all.check(t, "a renamed file, and a removed folder")
			}
		}},
		{"the leading master dies", false, func(t *testing.T, all containers, _ string) {
			leader := c.leader(t)
			leader.kill()
			must(t, answers(m.dir))
			all.check(t, "the death of the leading master")
			must(t, leader.start())
		}},
		{"the mount's process is replaced", false, func(t *testing.T, all containers, _ string) {
			worker := m.worker()
			m.signal(syscall.SIGHUP)
			must(t, eventually(20*time.Second, "another process", func() error {
				if now := m.worker(); now == 0 || now == worker {
					return errors.New("the same")
				}
				return nil
			}))
			must(t, answers(m.dir))
			all.check(t, "the mount has another process")
		}},
		{"leases are evicted", true, func(t *testing.T, all containers, dir string) {
			many := filepath.Join(m.dir, dir, "many")
			mkdir(t, many)
			for i := range 72_000 { // more than a client keeps leases for
				must(t, os.WriteFile(filepath.Join(many, fmt.Sprint(i)), nil, 0o644))
			}
			all.check(t, "leases were evicted")
		}},
	} {
		t.Run(event.name, func(t *testing.T) {
			if event.long && !*full {
				t.Skip("it takes minutes: scripts/test long runs it")
			}
			dir := fmt.Sprint("containers-", i)
			all := startContainers(t, m, dir)
			all.check(t, "the start")
			event.happen(t, all, dir)
			for _, c := range all {
				sameFile(t, filepath.Join(other.dir, c.volume, "lines"), []byte(strings.Join(c.lines, "\n")+"\n"))
			}
		})
	}
}

// An overlay makes the calls of an ordinary user with the rights of root.
func TestOverlayKeepsToTheRightsOfItsUser(t *testing.T) {
	t.Parallel()
	dir, point := newCluster(t, options{masters: 1}).mount(t, "suid", "dev", "idmap=false").dir, t.TempDir()
	command(t, dir, "sh", "-ec", `mkdir -p lower/team/old upper work; chmod 2777 lower/team; cd upper
		for f in append empty cut closed; do echo x >$f; chmod 6777 $f; done; chmod 6755 closed`)
	command(t, dir, "mount", "-t", "overlay", "overlay", "-o", "lowerdir=lower,upperdir=upper,workdir=work", point)
	t.Cleanup(func() { must(t, umount(point, stopTimeout)) })
	asUser := []string{"--reuid=1000", "--regid=1000", "--clear-groups", "sh", "-ec"}
	command(t, point, "setpriv", append(asUser, "echo y >>append; : >empty; truncate -s 1 cut; rmdir team/old; mkdir team/old")...)
	command(t, dir, "setpriv", append(asUser, "chown '' upper/closed || true")...)
	for _, name := range []string{"append", "empty", "cut", "closed"} {
		info, err := os.Stat(filepath.Join(dir, "upper", name))
		if must(t, err); (info.Mode()&(os.ModeSetuid|os.ModeSetgid) != 0) != (name == "closed") {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}
