package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestCallsEndWhileATakeoverWaitsForTheMasters(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 1})
	hasty, patient := c.mount(t, "op-timeout=5s"), c.mount(t, "op-timeout=10m")
	before := served(t, patient.log, 0)
	served(t, hasty.log, 0)
	// The shell has a file open, which its end has to close.
	stuck := exec.Command("sh", "-c", `exec 3>"$0"; sync "$0"; echo open; read never`, patient.dir+"/f")
	_, err := stuck.StdinPipe()
	must(t, err)
	said, err := stuck.StdoutPipe()
	must(t, errors.Join(err, stuck.Start()))
	_, err = said.Read(make([]byte, 5))
	must(t, err)
	c.masters[0].kill()
	must(t, errors.Join(unix.Kill(hasty.worker(), unix.SIGKILL), unix.Kill(patient.worker(), unix.SIGKILL)))
	time.Sleep(time.Second) // until both are dead

	killed, failed, waited := make(chan error, 1), make(chan error, 1), make(chan error, 1)
	must(t, stuck.Process.Kill())
	go func() { killed <- stuck.Wait() }()
	go func() { failed <- os.Mkdir(hasty.dir+"/hasty", 0o755) }()
	go func() { waited <- os.Mkdir(patient.dir+"/patient", 0o755) }()
	for range 2 {
		select {
		case <-killed:
		case err := <-failed:
			if !errors.Is(err, unix.ETIMEDOUT) {
				t.Errorf("mkdir: %v, want ETIMEDOUT", err)
			}
		case <-time.After(30 * time.Second):
			t.Error("a call hangs")
		}
	}
	must(t, c.masters[0].start())
	served(t, patient.log, before)
	served(t, hasty.log, before)
	must(t, <-waited)
	must(t, os.Mkdir(patient.dir+"/hasty", 0o755)) // the call that has failed does not run later
}

func TestDamagedUpgradeLeavesTheMountWithItsLastProgram(t *testing.T) {
	programs := t.TempDir()
	program, log := programs+"/dfs-mount", programs+"/log"
	command(t, "/", "cp", binaries+"/dfs-mount", program)
	var pidFile string
	dir, _ := detached(t, func(dir, pid string) *exec.Cmd {
		pidFile = pid
		return exec.Command(program, "--pid-file", pid, "--log-file", log, "--log-level=info", strings.Join(shared.get(t).addrs, ","), dir)
	})
	f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	must(t, err)
	defer f.Close()
	for _, damage := range []string{"head -c 100000 dfs-mount >new; chmod +x new; mv new dfs-mount", "rm dfs-mount"} {
		before := served(t, log, 0)
		command(t, programs, "sh", "-ec", damage+"; kill -HUP $(cat "+pidFile+")")
		served(t, log, before)
		_, err = f.WriteString(damage)
		must(t, errors.Join(err, f.Sync()))
		contains(t, command(t, "/", "sh", "-c", "cat /proc/$(cat "+pidFile+")/comm"), "dfs-mount")
	}
	// Without the supervisor, the worker refuses the upgrade.
	for _, step := range [][2]string{{"kill -KILL $(cut -d' ' -f4 /proc/$w/stat)", "the supervisor has ended"}, {"kill -HUP $w", "without the supervisor"}} {
		command(t, "/", "sh", "-ec", "w=$(cat "+pidFile+"); "+step[0])
		must(t, eventually(time.Minute, step[1], func() error { return exec.Command("grep", "-q", step[1], log).Run() }))
	}
	if !mounted(dir) {
		t.Fatal("the mount is gone")
	}
	must(t, errors.Join(f.Close(), umount(dir, time.Minute)))
}

func TestMountOfARemovedSnapshotIsTakenOver(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	c.do(t, "snapshot", "create", "s")
	m := c.mount(t, "at=s")
	c.do(t, "snapshot", "remove", "s", "--yes")
	m.replace(t, unix.SIGHUP)
	if _, err := os.ReadDir(m.dir); !errors.Is(err, unix.ESTALE) {
		t.Errorf("got %v, want ESTALE", err)
	}
}

func TestMountServesWhileItsUpgradeWaitsForChunkServers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	m := c.mount(t, "op-timeout=10m")
	before := served(t, m.log, 0)
	for _, p := range c.chunks {
		p.signal(unix.SIGSTOP)
	}
	err := shellAs(0, m.dir, fmt.Sprintf("echo stuck >f; kill -HUP %d; sleep 1; timeout -s KILL 30 mkdir d", m.worker()))
	for _, p := range c.chunks {
		p.signal(unix.SIGCONT)
	}
	must(t, err)
	served(t, m.log, before)
	sameFile(t, m.dir+"/f", []byte("stuck\n"))
}

func TestRevokedMountRefusesCallsAfterATakeover(t *testing.T) {
	t.Parallel()
	c, cache, run := newCluster(t, options{masters: 1}), t.TempDir(), t.TempDir()
	m := c.mount(t, c.token(t, "--role", "mount", "--name", "lost"), "disk-cache="+cache, "pid-file="+run+"/pid")
	served(t, m.log, 0)
	must(t, os.RemoveAll(run)) // a takeover needs no pid file
	m.replace(t, unix.SIGHUP)
	must(t, writeSynced(m.dir+"/f", []byte("secret")))
	c.do(t, "cache", "warm", m.dir+"/f")
	must(t, shellAs(0, cache, "grep -rq secret ."))
	must(t, unix.Kill(m.worker(), unix.SIGSTOP)) // so it does not hear of the revocation
	out, _ := c.admin(t, "auth", "revoke", "lost")
	must(t, unix.Kill(m.worker(), unix.SIGKILL))
	contains(t, out, "is revoked")
	must(t, eventually(time.Minute, "an empty cache", func() error { return shellAs(0, cache, "! grep -rq secret .") }))
	if err := os.Mkdir(m.dir+"/d", 0o755); !errors.Is(err, unix.EACCES) {
		t.Errorf("mkdir: %v, want EACCES", err)
	}
	must(t, umount(m.dir, time.Minute))
}
