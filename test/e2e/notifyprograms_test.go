package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// watcher is an unchanged program that waits for changes on a mount with notify.
type watcher struct{ output string }

// startWatcher starts it without a network, and ends it with the test.
func startWatcher(t *testing.T, line ...string) watcher {
	t.Helper()
	home := t.TempDir()
	w := watcher{filepath.Join(home, "output")}
	out, err := os.OpenFile(w.output, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	must(t, err)
	defer out.Close()
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.Env = out, out, []string{"HOME=" + home, "PATH=" + os.Getenv("PATH"), "LC_ALL=C", "STNORESTART=1", "STNOUPGRADE=1"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Setpgid: true, Pdeathsig: syscall.SIGKILL}
	must(t, onStarter(cmd.Start))
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
	return w
}

// says waits for a line of output with all these parts.
func (w watcher) says(t *testing.T, parts ...string) {
	t.Helper()
	must(t, eventually(2*eventsWithin, fmt.Sprintf("a line with %q", parts), func() error {
		text, err := os.ReadFile(w.output)
	lines:
		for line := range strings.Lines(string(text)) {
			for _, part := range parts {
				if !strings.Contains(line, part) {
					continue lines
				}
			}
			return nil
		}
		return errors.Join(err, fmt.Errorf("the program has said:\n%s", lastText(text, 3000)))
	}))
}

func TestNotifyWakesInotifywait(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	w := startWatcher(t, tool(t, "inotifywait", "inotify-tools"), "-m", "-r", "-e", "create,close_write,move,delete", "--format", "%e %w%f.", b)
	w.says(t, "Watches established")
	must(t, os.WriteFile(a+"/part", []byte("scan"), 0o644))
	w.says(t, "CLOSE_WRITE,CLOSE "+b+"/part.")
	must(t, errors.Join(os.Mkdir(a+"/new", 0o755), os.Rename(a+"/part", a+"/scan")))
	w.says(t, "MOVED_TO "+b+"/scan.") // so it watches the new folder
	must(t, errors.Join(os.Rename(a+"/new", a+"/renamed"), os.Remove(a+"/scan")))
	w.says(t, "DELETE "+b+"/scan.")
	must(t, os.WriteFile(a+"/renamed/f", []byte("f"), 0o644))
	w.says(t, "CLOSE_WRITE,CLOSE "+b+"/renamed/f.")
	must(t, errors.Join(os.Mkdir(a+"/outer", 0o755), os.WriteFile(a+"/mark", []byte("m"), 0o644)))
	w.says(t, "CLOSE_WRITE,CLOSE "+b+"/mark.")
	must(t, errors.Join(os.Rename(a+"/renamed", a+"/outer/renamed"), os.WriteFile(a+"/outer/renamed/g", []byte("g"), 0o644)))
	w.says(t, "CLOSE_WRITE,CLOSE "+b+"/outer/renamed/g.")
}

func TestNotifyWakesTail(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	log, err := os.Create(a + "/log")
	must(t, err)
	defer log.Close()
	// GNU tail polls on each FUSE mount. So strace shows it the type of ext4, and then only an event wakes it within an hour.
	w := startWatcher(t, tool(t, "strace", "strace"), "-e", "trace=fstatfs,poll", "-e", "inject=fstatfs:poke_exit=@arg2=53ef000000000000",
		tool(t, "tail", "coreutils"), "-F", "-s", "3600", b+"/log")
	w.says(t, "poll(")
	for _, line := range []string{"first line", "second line"} {
		_, err = fmt.Fprintln(log, line)
		must(t, errors.Join(err, log.Sync()))
		w.says(t, line)
	}
	must(t, errors.Join(os.Rename(a+"/log", a+"/log.1"), os.WriteFile(a+"/log", []byte("after the rotation\n"), 0o644)))
	w.says(t, "after the rotation")
	must(t, os.WriteFile(a+"/log", []byte("truncated!\n"), 0o644))
	w.says(t, "truncated!")
}

// Dev servers use fs.watch on each folder, and on each file. They read a file when it has changed.
const nodeWatcher = `
const fs = require("fs"), top = process.argv[1];
const show = (who, file) => fs.readFile(top + "/" + file, "utf8", (err, text) => console.log(who, file, err ? err.code : text));
fs.watch(top, (_, file) => show("folder:", file));
fs.watch(top + "/app.js", () => show("file:", "app.js"));
console.log("ready");`

func TestNotifyWakesNode(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	must(t, os.WriteFile(a+"/app.js", []byte("old"), 0o644))
	w := startWatcher(t, tool(t, "node", "nodejs"), "-e", nodeWatcher, b)
	w.says(t, "ready")
	for _, save := range []func(text []byte) error{
		func(text []byte) error { return os.WriteFile(a+"/app.js", text, 0o644) },
		func(text []byte) error {
			return errors.Join(os.WriteFile(a+"/.app.js~", text, 0o644), os.Rename(a+"/.app.js~", a+"/app.js"))
		},
	} {
		text := fmt.Sprintf("%p", save)
		must(t, save([]byte(text)))
		w.says(t, "folder: app.js "+text)
		w.says(t, "file: app.js "+text)
	}
	must(t, os.Remove(a+"/app.js"))
	w.says(t, "folder: app.js ENOENT")
}

// syncthingConfig has one folder that is never scanned by time, and nothing that talks to another machine.
const syncthingConfig = `<configuration version="36">
  <folder id="f" path=%q rescanIntervalS="0" fsWatcherEnabled="true" fsWatcherDelayS="1"><minDiskFree>0</minDiskFree></folder>
  <gui enabled="false"></gui>
  <options>
    <listenAddress></listenAddress><globalAnnounceEnabled>false</globalAnnounceEnabled><localAnnounceEnabled>false</localAnnounceEnabled>
    <relaysEnabled>false</relaysEnabled><natEnabled>false</natEnabled><urAccepted>-1</urAccepted>
    <crashReportingEnabled>false</crashReportingEnabled><autoUpgradeIntervalH>0</autoUpgradeIntervalH><setLowPriority>false</setLowPriority>
  </options>
</configuration>`

func TestNotifyWakesSyncthing(t *testing.T) {
	t.Parallel()
	a, b, _ := notified(t, shared.get(t))
	home := t.TempDir()
	must(t, errors.Join(os.WriteFile(home+"/config.xml", fmt.Appendf(nil, syncthingConfig, b), 0o600), os.Mkdir(a+"/.stfolder", 0o755), os.Mkdir(a+"/photos", 0o755)))
	w := startWatcher(t, tool(t, "syncthing", "syncthing"), "serve", "--home", home, "--no-browser", "--audit", "--auditfile=-")
	w.says(t, "Completed initial scan")
	// It sets its watches beside the first scan, and does not say when it is done.
	probes := 0
	must(t, eventually(2*eventsWithin, "the watches", func() error {
		probes++
		err := os.WriteFile(fmt.Sprint(a, "/photos/probe", probes%2), fmt.Append(nil, probes), 0o644)
		text, _ := os.ReadFile(w.output)
		return errors.Join(err, unless(strings.Contains(string(text), "photos/probe"), "the program has said:\n%s", lastText(text, 3000)))
	}))
	must(t, os.WriteFile(a+"/photos/new", []byte("photo"), 0o644))
	w.says(t, "LocalChangeDetected", `"modified"`, `"photos/new"`)
	must(t, os.Rename(a+"/photos/new", a+"/kept"))
	w.says(t, "LocalChangeDetected", `"modified"`, `"kept"`)
	w.says(t, "LocalChangeDetected", `"deleted"`, `"photos/new"`)
}
