package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// served waits until a mount's log shows more processes that have served than before, and returns their number.
func served(t *testing.T, log string, before int) (n int) {
	t.Helper()
	must(t, eventually(time.Minute, "a process that serves", func() error {
		text, _ := os.ReadFile(log)
		if n = bytes.Count(text, []byte("msg=mounted")); n <= before {
			return errors.New(lastText(text, 1000))
		}
		return nil
	}))
	return n
}

// replace ends the worker by a signal, and waits for the next one.
func (m *mount) replace(t *testing.T, s unix.Signal) {
	t.Helper()
	before := served(t, m.log, 0)
	must(t, unix.Kill(m.worker(), s))
	served(t, m.log, before)
}

// through kills and upgrades the worker in turn, so many times each, or 50 with -full. All programs go on in between.
func (l *load) through(t *testing.T, m *mount, times int) {
	t.Helper()
	defer l.end()
	if *full {
		times = 50
	}
	for i := 0; i < 2*times && !t.Failed(); i++ {
		before := l.rounds()
		must(t, eventually(time.Minute, "the programs to go on", func() error {
			for p, n := range l.rounds() {
				if n == before[p] && !t.Failed() {
					return fmt.Errorf("program %d stands still", p)
				}
			}
			return nil
		}))
		m.replace(t, []unix.Signal{unix.SIGKILL, unix.SIGHUP}[i%2])
	}
	log, err := os.ReadFile(m.log)
	if must(t, err); bytes.Contains(log, []byte(" lost")) || t.Failed() {
		t.Errorf("the mount's log: %s", lastText(log, 3000))
	}
}

// twoOwnMounts makes a folder on two mounts, of which the test may kill the first.
func twoOwnMounts(t *testing.T) (m *mount, a, b string) {
	t.Helper()
	b, m = folder(t), shared.get(t).mount(t, "allow-other")
	return m, filepath.Join(m.dir, filepath.Base(b)), b
}

func opened(t *testing.T, path string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, flags|os.O_CREATE, 0o644)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// Another mount is waiting for the file when the next process comes, and must get it with the unsynced bytes.
func TestUnsyncedWorkAndLocksOutliveTheMountsProcess(t *testing.T) {
	t.Parallel()
	m, a, b := twoOwnMounts(t)
	for _, s := range []unix.Signal{unix.SIGKILL, unix.SIGHUP} {
		name, before := "/"+s.String(), served(t, m.log, 0)
		f, worker := opened(t, a+name, os.O_RDWR), m.worker()
		must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
		must(t, errors.Join(writeAt(f, "not synced"), os.Symlink("x", a+name+".link"), unix.Kill(worker, s)))
		sameFile(t, b+name, []byte("not synced"))
		served(t, m.log, before)
		if err := unix.Flock(int(opened(t, b+name, os.O_RDWR).Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EAGAIN) {
			t.Errorf("%v: another mount asks for the lock: %v", s, err)
		}
		must(t, errors.Join(os.Remove(b+name+".link"), f.Sync()))
	}
	// Bytes that another descriptor has synced are not lost either.
	f := opened(t, a+"/synced", os.O_WRONLY)
	must(t, errors.Join(writeAt(f, "x"), opened(t, a+"/synced", os.O_RDONLY).Sync()))
	m.replace(t, unix.SIGKILL)
	must(t, f.Close())
}

func TestFolderThatWasMovedAfterATakeoverCanBeMovedOn(t *testing.T) {
	t.Parallel()
	m, a, b := twoOwnMounts(t)
	command(t, a, "mkdir", "-p", "new/job", "running", "done")
	m.replace(t, unix.SIGKILL)
	must(t, unix.Rename(b+"/new/job", b+"/running/job"))
	must(t, unix.Rename(a+"/running/job", a+"/done/job"))
}

// Each of these programs notices a call that takes effect twice, or not at all. Two mounts compete, so that the leader makes
// many of the changes.
func TestTakeoverRepeatsNoCall(t *testing.T) {
	m, a, b := twoOwnMounts(t)
	command(t, a, "sh", "-ec", "mkdir own; ln -s 0 own/x; ln -s 1 own/y")
	l := &load{stop: make(chan struct{})}
	const size = 5000 // the kernel cuts most such lines in two
	var lines [2]int
	var holders atomic.Int32
	for who, dir := range []string{a, b} {
		log, line := opened(t, dir+"/log", os.O_WRONLY|os.O_APPEND), strings.Repeat(strconv.Itoa(who), size-1)+"\n"
		l.run(t, "equal lines", func(int) error {
			time.Sleep(time.Millisecond)
			lines[who]++
			_, err := log.WriteString(line)
			return err
		})
		l.run(t, "mkdir as a lock", func(int) error {
			if err := unix.Mkdir(dir+"/lock", 0o755); errors.Is(err, unix.EEXIST) {
				time.Sleep(time.Millisecond)
				return nil
			} else if err != nil || holders.Add(1) != 1 {
				return fmt.Errorf("%d holders: %w", holders.Load(), err)
			}
			holders.Add(-1)
			return unix.Rmdir(dir + "/lock")
		})
	}
	l.run(t, "exchange", func(i int) error {
		if to, err := os.Readlink(a + "/own/x"); to != strconv.Itoa(i%2) {
			return fmt.Errorf("x leads to %q: %w", to, err)
		}
		return unix.Renameat2(unix.AT_FDCWD, a+"/own/x", unix.AT_FDCWD, a+"/own/y", unix.RENAME_EXCHANGE)
	})
	mkdir(t, a+"/files")
	l.run(t, "the life of a file", func(int) error {
		x, y, z := a+"/files/x", a+"/files/y", a+"/files/z"
		f, err := os.OpenFile(x, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		return errors.Join(writeAt(f, "abc"), f.Truncate(0), f.Close(), unix.Setxattr(x, "user.a", nil, unix.XATTR_CREATE), unix.Removexattr(x, "user.a"),
			os.Link(x, y), os.Rename(y, z), unix.Unlink(z), unix.Unlink(x))
	})
	l.through(t, m, 4)
	must(t, unix.Mkdir(b+"/lock", 0o755))
	log, err := os.ReadFile(b + "/log")
	must(t, err)
	for who, want := range lines {
		if n := bytes.Count(log, []byte(strings.Repeat(strconv.Itoa(who), size-1)+"\n")); n != want || len(log) != size*(lines[0]+lines[1]) {
			t.Errorf("%d bytes have %d whole lines of mount %d; the mounts have written %v lines of %d bytes", len(log), n, who, lines, size)
		}
	}
}

// SQLite runs in WAL mode on the mount that is replaced, and with a rollback journal on two mounts, where it relies on locks.
func TestDatabasesRunThroughTakeovers(t *testing.T) {
	m, a, b := twoOwnMounts(t)
	sqlite := tool(t, "sqlite3", "sqlite3")
	p := startPostgres(t, shared.get(t), m, filepath.Base(a)+"/pg")
	l := &load{stop: make(chan struct{})}
	repeat := func(name string, command func() *exec.Cmd) {
		l.run(t, name, func(int) error {
			if out, err := command().CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	const each = 10 // transactions of a client
	repeat("pgbench", func() *exec.Cmd { return p.command("pgbench", "-n", "-c", "4", "-t", fmt.Sprint(each), "bench") })
	repeat("checkpoint", func() *exec.Cmd { return p.command("psql", "bench", "-c", "CHECKPOINT") })
	for _, mode := range []string{"wal", "delete"} {
		command(t, a, sqlite, mode, "pragma journal_mode="+mode+"; create table t(n integer primary key, x)")
	}
	const insert = "begin immediate; insert into t select count(*), randomblob(9000) from t; commit"
	for _, db := range []string{a + "/wal", a + "/wal", a + "/delete", b + "/delete"} {
		began := time.Now()
		repeat(db, func() *exec.Cmd {
			time.Sleep(min(time.Since(began), time.Second)) // SQLite polls for locks, so each program leaves half of the time to the other
			began = time.Now()
			return exec.Command(sqlite, "-bail", "-cmd", ".timeout 60000", db, insert)
		})
	}
	l.through(t, m, 2)
	rounds := l.rounds()
	t.Log("rounds of the programs:", rounds)
	for i, db := range []string{"wal", "delete"} {
		contains(t, command(t, b, sqlite, db, "pragma integrity_check; select count(*) from t"), fmt.Sprintf("ok\n%d\n", rounds[2+2*i]+rounds[3+2*i]))
	}
	p.ctl(m, "restart") // so that the checks read the files
	p.run("pg_amcheck", "--install-missing", "bench")
	contains(t, "="+p.run("psql", "bench", "-At", "-c", "SELECT count(*) FROM pgbench_history"), fmt.Sprintf("=%d\n", 4*each*rounds[0]))
	if f := strings.Split(strings.TrimSpace(p.sums()), "|"); len(f) != 3 || f[0] != f[1] || f[1] != f[2] {
		t.Errorf("sums that must be the same: %v", f)
	}
	if said := regexp.MustCompile(`(PANIC|ERROR|WARNING):.*`).Find(p.log()); said != nil {
		t.Errorf("the server says %s", said)
	}
}

// With -old the mount begins as that version, and goes back to it in between.
func TestOrdinaryUserUpgradesAMount(t *testing.T) {
	const uid = 65534
	home, programs := folder(t), t.TempDir()
	openFuseDevice(t)
	must(t, errors.Join(os.Chown(home, uid, uid), os.Chown(programs, uid, uid)))
	older := binaries
	if *old != "" {
		older = *old
	}
	script := `cd "$1"; pid=$2; older=$3; newer=$4; program=$5
		next() { was=$(cat $pid); cp $2/dfs-mount $program.new; mv $program.new $program; kill -$1 $was
			until now=$(cat $pid); [ -n "$now" -a "$now" != $was ]; do sleep 0.02; done; }
		exec 3>>f
		echo 1 >&3; next HUP $newer; flock 3
		echo 2 >&3; next KILL $newer; if flock -n f true; then exit 1; fi; flock -u 3
		echo 3 >&3; next HUP $older
		echo 4 >&3; next HUP $newer
		echo 5 >&3; next KILL $newer; sync f`
	program, user := programs+"/dfs-mount", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	command(t, "/", "cp", older+"/dfs-mount", program)
	var pidFile string
	dir, _ := detached(t, func(dir, pid string) *exec.Cmd {
		must(t, errors.Join(os.Chown(dir, uid, uid), os.Chmod(binaries, 0o755)))
		cmd := exec.Command(program, "--pid-file", pid, "-o", "dirty=200M,path=/"+filepath.Base(home), strings.Join(shared.get(t).addrs, ","), dir)
		cmd.SysProcAttr, pidFile = user, pid
		return cmd
	})
	cmd := exec.Command("timeout", "120", "sh", "-ec", script, "sh", dir, pidFile, older, binaries, program)
	cmd.SysProcAttr, cmd.Dir = user, "/"
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	must(t, umount(dir, time.Minute))
	sameFile(t, home+"/f", []byte("1\n2\n3\n4\n5\n"))
}

// The mount stands still until its session has ended. Then it goes on, or another process does. Its kernel has two pages with a
// store, and another mount has written into one of them.
func TestOldMappedPageCoversNoBytesOfAnotherMount(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 1})
	other := c.mount(t)
	for _, s := range []unix.Signal{unix.SIGCONT, unix.SIGKILL} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			m := c.mount(t)
			a, b := filepath.Join(m.dir, s.String()), filepath.Join(other.dir, s.String())
			mkdir(t, a)
			for _, name := range []string{"/both", "/alone"} {
				must(t, writeSynced(a+name, []byte("....")))
			}
			// Another process has the files: each child of this one would close them, and wait for the mount.
			cmd := exec.Command(tool(t, "python3", "python3"), "-uc", `if True:
				import mmap, os
				maps = [mmap.mmap(os.open(name, os.O_RDWR), 4) for name in ("both", "alone")]
				for m in maps: m[3] = ord("A")
				input("stored")
				for m in maps:
					try: m.flush(); print("synced")
					except OSError as e: print(e.strerror)`)
			var said lockedBuffer
			cmd.Dir, cmd.Stdout, cmd.Stderr = a, &said, &said
			in, err := cmd.StdinPipe()
			must(t, errors.Join(err, cmd.Start()))
			defer in.Close()
			must(t, eventually(time.Minute, "the stores", func() error {
				if said.String() != "stored" {
					return errors.New(said.String())
				}
				return nil
			}))
			worker := m.worker()
			must(t, unix.Kill(worker, unix.SIGSTOP))
			for !stopped(worker) {
				time.Sleep(time.Millisecond)
			}
			f, err := os.OpenFile(b+"/both", os.O_WRONLY, 0)
			must(t, errors.Join(err, writeAt(f, "B"), f.Sync(), f.Close(), unix.Kill(worker, s)))
			_, err = fmt.Fprintln(in)
			must(t, errors.Join(err, cmd.Wait()))
			sameFile(t, b+"/alone", []byte("...A"))
			got, err := os.ReadFile(b + "/both")
			if must(t, err); string(got) != "B..A" { // else the kernel had written the page back in time
				contains(t, string(got)+said.String(), "B...storedInput/output error\nsynced")
			}
		})
	}
}
