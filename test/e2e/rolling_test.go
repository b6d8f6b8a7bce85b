package e2e

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/meta"
)

var old = flag.String("old", "", "folder with the binaries of an older version, for TestUpgradeAndBackUnderLoad")

// checkedWork is programs that work on a mount and check what they read.
type checkedWork struct {
	dir, files string
	workers    map[string]*worker
}

func startWork(t *testing.T, dir string) *checkedWork {
	t.Helper()
	l := &checkedWork{dir: dir, files: filepath.Join(dir, "files")}
	names := filepath.Join(dir, "names")
	mkdir(t, l.files)
	mkdir(t, names)
	l.workers = map[string]*worker{
		"mkdir, rename, rmdir": work(makeAndRemove(names)),
		"create, write, fsync": work(createAndSync(l.files)),
		"overwrite and read": work(func(i int) error {
			name, want := filepath.Join(dir, "one"), []byte(fmt.Sprint("version ", i))
			if err := writeSynced(name, want); err != nil {
				return err
			}
			got, err := os.ReadFile(name)
			if err == nil && !bytes.Equal(got, want) {
				err = fmt.Errorf("read %q, want %q", got, want)
			}
			return err
		}),
	}
	return l
}

// goesOn waits until each program has made progress.
func (l *checkedWork) goesOn(t *testing.T) {
	t.Helper()
	for _, w := range l.workers {
		progress(t, 2, w)
	}
}

// finish requires no error, and all written data.
func (l *checkedWork) finish(t *testing.T) {
	t.Helper()
	for what, w := range l.workers {
		close(w.stop)
		<-w.done
		t.Logf("%s: %d operations, the longest %v", what, w.count, w.longest.Round(time.Millisecond))
		if w.err != nil {
			t.Errorf("%s: %v", what, w.err)
		}
	}
	l.check(t, l.dir)
}

// check compares the files, on this mount or another.
func (l *checkedWork) check(t *testing.T, dir string) {
	t.Helper()
	checkCreated(t, filepath.Join(dir, "files"), l.workers["create, write, fsync"].count)
}

// renew stops a daemon with SIGTERM, and starts it again from another folder of programs.
func (c *cluster) renew(t *testing.T, p *process, programs string) {
	t.Helper()
	must(t, p.stop())
	p.args[0] = filepath.Join(programs, filepath.Base(p.args[0]))
	must(t, p.start())
	must(t, c.waitHealthy(healthyTimeout))
}

// beginWithOld has new processes run the programs of -old, until the test calls upgrade. Without -old the older programs
// are those of this version, so an upgrade is a rolling restart.
func beginWithOld(t *testing.T) (older string, upgrade func()) {
	this := binaries
	if *old == "" {
		t.Parallel()
		return this, func() {}
	}
	binaries, upgrade = *old, func() { binaries = this }
	t.Cleanup(upgrade)
	return *old, upgrade
}

// TestUpgradeAndBackUnderLoad replaces the masters and chunk servers of an older version one by one, while a
// mount of that version works. As long as one master is old, the other daemons can go back. When the format level is the same, all
// of them can. A cluster without certificates then gets them. See scripts/upgrade-test.
func TestUpgradeAndBackUnderLoad(t *testing.T) {
	this := binaries
	older, upgrade := beginWithOld(t)
	c := newCluster(t, options{noToken: older != this}) // the older version may have no certificates
	m := c.mount(t)
	upgrade() // dfs itself, too
	before, err := c.status(10 * time.Second)
	must(t, err)
	l := startWork(t, m.dir)
	step := func(p *process, programs string) {
		c.renew(t, p, programs)
		l.goesOn(t)
	}
	last := c.masters[len(c.masters)-1]
	for _, p := range c.masters {
		if p != last {
			step(p, this)
		}
	}
	step(c.chunks[0], this)
	if s, err := c.status(10 * time.Second); err != nil || s.Level != before.Level {
		t.Errorf("the level became %d while a master is old, was %d: %v", s.Level, before.Level, err)
	}
	step(c.masters[0], older) // and back
	step(c.chunks[0], older)
	for _, p := range c.all() {
		if older == this || p.args[0] != filepath.Join(this, filepath.Base(p.args[0])) {
			step(p, this)
		}
	}
	t.Log("all daemons run this version")
	if older != this && before.Level >= meta.BaseLevel { // nothing new is in use, so the level must stay
		c.says(t, 0, "", "config", "set", "backup-keep=4") // an event of the log of security
		for _, programs := range []string{*old, this} {
			if s, err := c.status(10 * time.Second); err != nil || s.Level != before.Level {
				t.Fatalf("the upgrade alone has raised the level from %d to %d: %v", before.Level, s.Level, err)
			}
			for _, p := range c.all() {
				step(p, programs)
			}
		}
		t.Log("all daemons went back, and forward again")
	}
	var level uint32
	must(t, eventually(healthyTimeout, "the level of this version", func() error {
		s, err := c.status(10 * time.Second)
		if err == nil && s.Level < before.Level || s.Level == 0 {
			err = fmt.Errorf("it is %d", s.Level)
		}
		level = s.Level
		return err
	}))
	l.finish(t)
	fresh := c.mount(t)
	l.check(t, fresh.dir)
	t.Logf("level %d, was %d", level, max(before.Level, 1))
	text, err := c.auth(0, "status")
	must(t, err)
	if strings.Contains(text, "this cluster has no certificates") {
		must(t, errors.Join(fresh.remove(), m.remove()))
		c.secure(t, *old)
		t.Log("the cluster got certificates, required them, got a new authority, and is open again")
		s, err := c.status(10 * time.Second)
		must(t, err)
		level = s.Level
	}
	if level == max(before.Level, 1) {
		return // both versions have the same level
	}
	// An old master refuses newer state, says so, and ends.
	must(t, last.stop())
	last.args[0] = filepath.Join(*old, filepath.Base(last.args[0]))
	must(t, last.start())
	select {
	case <-last.done:
	case <-time.After(healthyTimeout):
		t.Error("an old master runs on newer metadata")
	}
	if text := lastLines(last.log, 3); !strings.Contains(text, "version") {
		t.Errorf("an old master ended with %q", text)
	}
}
