package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs"
)

var writeReleased = flag.Bool("released.write", false, "write the surface and the manifest of a new release, which has none yet")

// TestReleasedDataAndCommands starts the cluster that each release has left, by the command lines
// of that release. It compares all names and bytes, also those of snapshots and trash, and the quotas.
// It wants each command, flag, JSON field and metric of the release to be there.
// Package released describes the files.
func TestReleasedDataAndCommands(t *testing.T) {
	t.Parallel() // it mostly waits
	archives, err := filepath.Glob(filepath.Join(repository(), "test", "released", "testdata", "*", "data.tar.gz"))
	must(t, err)
	if len(archives) == 0 {
		t.Fatal("no data of a release")
	}
	for _, archive := range archives {
		release := filepath.Dir(archive)
		t.Run(filepath.Base(release), func(t *testing.T) {
			t.Parallel()
			_, err := os.Stat(filepath.Join(release, "surface"))
			onlyFormat := errors.Is(err, fs.ErrNotExist) // no release, but the first version with a format
			c, admins := openReleased(t, archive)
			m := c.mount(t, "suid", "dev")
			must(t, unix.Stat(m.dir, new(unix.Stat_t))) // waits for the replay of the last fsyncs
			quotas := quotaLines(t, c)                  // early: that of a removed folder goes when the dead sessions expire
			sameLines(t, filepath.Join(release, "manifest"), slices.Concat(manifest(t, m.dir), snapshotLines(t, c, m.dir), folderHistoryLines(t, c, m.dir), trashLines(t, c, m.dir), quotas, volumeLines(t, c), agingAndCopyLines(t, c)), true)
			line := c.line("admin", []string{"dfs", "--masters", strings.Join(c.addrs, ","), "check"})
			command(t, "/", line[0], line[1:]...)
			programs := []string{"dfs", "dfs-master", "dfs-chunk", "dfs-mount"}
			if _, err := os.Stat(filepath.Join(release, "objects")); err == nil {
				admins = append(admins, hasReleasedObjects(t, c, filepath.Join(release, "objects")))
				programs = append(programs, "dfs-s3")
			}
			if script, err := os.ReadFile(filepath.Join(release, "next.sh")); err == nil {
				goesOn(t, c, m.dir, string(script))
			}
			if onlyFormat {
				return
			}
			must(t, buildMirror())
			programs = append(programs, "dfs-mirror")
			s := surface{}
			for _, name := range programs {
				s.addCommands(t, name)
			}
			s.addFields(t, c, m.dir)
			for _, addr := range admins {
				s.addMetrics(t, c, addr)
			}
			sameLines(t, filepath.Join(release, "surface"), s.lines(), false)
		})
	}
}

// goesOn runs a script in the mount, beside dfs-mirror. Some rows show only when they are used, such as the settings that a mirror
// keeps for its promotion.
func goesOn(t *testing.T, c *cluster, mount, script string) {
	t.Helper()
	c.hosts.all["mirror"] = c.hosts.all["admin"]
	history{c, t, mount}.startMirror()
	line := inside(c.hosts.all["admin"].holder, "env", "PATH="+binaries+":"+os.Getenv("PATH"), "DFS_MASTERS="+strings.Join(c.addrs, ","), "sh", "-exc", script)
	command(t, mount, line[0], line[1:]...)
}

// openReleased starts a cluster from the folder that a release has left, and finds the admin
// addresses of its daemons. The cluster has a network of its own, because the data names its ports.
func openReleased(t *testing.T, archive string) (c *cluster, admins []string) {
	t.Helper()
	tool(t, "tar", "tar")
	dir, err := os.MkdirTemp("", "dfs-e2e-released-")
	must(t, err)
	command(t, "/", "tar", "-x", "-z", "-f", archive, "-C", dir)
	holder, err := namespace()
	must(t, err)
	t.Cleanup(func() { end(holder) })
	must(t, runLine(inside(holder, "ip", "link", "set", "lo", "up")))
	here := &host{ip: "127.0.0.1", holder: holder}
	c = &cluster{dir: dir, hosts: &hosts{all: map[string]*host{"admin": here, "mount-1": here}}}
	c.expected = []string{"BACKUP_LATE", "MIRROR_LATE", "WEBHOOK_GAP"} // no round has run since the data was written, and the feed has not outlasted the masters
	c.endWith(t)
	masters, err := os.ReadFile(filepath.Join(dir, "masters"))
	must(t, err)
	c.addrs = strings.Split(strings.TrimSpace(string(masters)), ",")
	for role, list := range map[string]*[]*process{"master": &c.masters, "chunk": &c.chunks} {
		files, err := filepath.Glob(filepath.Join(dir, role+"-*.cmd"))
		must(t, err)
		for _, file := range files {
			p, admin := c.releasedProcess(t, file)
			*list, admins = append(*list, p), append(admins, admin)
		}
	}
	must(t, c.startAll())
	must(t, c.waitHealthy(healthyTimeout))
	return c, admins
}

// releasedProcess reads the command line of a daemon, and finds its admin address.
func (c *cluster) releasedProcess(t *testing.T, file string) (p *process, admin string) {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	args := strings.Split(strings.TrimSpace(strings.ReplaceAll(string(text), "@DIR@", c.dir)), "\n")
	args[0] = strings.TrimPrefix(args[0], "@BIN@/")
	name := strings.TrimSuffix(filepath.Base(file), ".cmd")
	c.hosts.all[name] = c.hosts.all["admin"]
	return c.process(name, args...), args[slices.Index(args, "--admin-listen")+1]
}

// sameLines compares lines with those of a file. Lines that the file does not have are wrong only
// when it must have all.
func sameLines(t *testing.T, file string, got []string, all bool) {
	t.Helper()
	if _, err := os.Stat(file); *writeReleased && errors.Is(err, fs.ErrNotExist) {
		must(t, os.WriteFile(file, []byte(strings.Join(got, "\n")+"\n"), 0o644))
	}
	text, err := os.ReadFile(file)
	must(t, err)
	want := strings.Split(strings.TrimSpace(string(text)), "\n")
	missing := without(want, got)
	if len(missing) > 0 {
		t.Errorf("%d lines of %s do not hold any more:\n%s", len(missing), filepath.Base(file), strings.Join(missing[:min(10, len(missing))], "\n"))
	}
	if more := without(got, want); all && len(more) > 0 {
		t.Errorf("%d lines are not in %s:\n%s", len(more), filepath.Base(file), strings.Join(more[:min(10, len(more))], "\n"))
	}
	t.Logf("%s: %d lines", filepath.Base(file), len(want))
}

// without returns the lines of a that b does not have.
func without(a, b []string) (rest []string) {
	has := make(map[string]bool, len(b))
	for _, line := range b {
		has[line] = true
	}
	for _, line := range a {
		if !has[line] {
			rest = append(rest, line)
		}
	}
	return rest
}

// manifest has a line for each name below a folder, with all that must outlive an upgrade: type and
// mode, owner, group, links, size, time of change, contents, attributes, and the first name of the
// same file.
func manifest(t *testing.T, root string) (lines []string) {
	t.Helper()
	first := map[uint64]string{}
	must(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return err
		}
		size, what, attributes := st.Size, "", ""
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFLNK:
			if what, err = os.Readlink(path); err != nil {
				return err
			}
		case unix.S_IFDIR:
			size = 0
		case unix.S_IFREG:
			if what, err = sumOf(path); err != nil {
				return err
			}
		case unix.S_IFBLK, unix.S_IFCHR:
			what = fmt.Sprintf("%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
		}
		if st.Mode&unix.S_IFMT != unix.S_IFLNK {
			if attributes, err = attributesOf(path); err != nil {
				return err
			}
		}
		if first[st.Ino] == "" {
			first[st.Ino] = name
		}
		lines = append(lines, fmt.Sprintf("%q mode=%o owner=%d:%d links=%d size=%d mtime=%d.%09d %q%s first=%q",
			name, st.Mode, st.Uid, st.Gid, st.Nlink, size, st.Mtim.Sec, st.Mtim.Nsec, what, attributes, first[st.Ino]))
		return nil
	}))
	return lines
}

// hiddenManifest is the manifest of a hidden folder. Each line begins with the folder's path from the root.
func hiddenManifest(t *testing.T, root, folder string) []string {
	t.Helper()
	lines := manifest(t, filepath.Join(root, folder))
	for i, line := range lines {
		lines[i] = fmt.Sprintf("in %q: %s", folder, line)
	}
	return lines
}

// snapshotLines has a line for each named snapshot, and for each name in it.
func snapshotLines(t *testing.T, c *cluster, root string) (lines []string) {
	t.Helper()
	var list struct {
		Snapshots []struct{ Name, Time, By string }
	}
	must(t, json.Unmarshal([]byte(c.do(t, "snapshot", "list", "-o", "json")), &list))
	for _, s := range list.Snapshots {
		if s.By == "schedule" {
			continue // it expires
		}
		lines = append(lines, fmt.Sprintf("snapshot %q time=%s by=%q", s.Name, s.Time, s.By))
		lines = append(lines, hiddenManifest(t, root, filepath.Join(dfs.SnapshotsName, s.Name))...)
	}
	return lines
}

// folderHistoryLines has the snapshots, schedules and limits of single folders.
func folderHistoryLines(t *testing.T, c *cluster, root string) (lines []string) {
	t.Helper()
	var v struct {
		Snapshots []struct{ Name, Time, By, Path string }
		Schedules []struct{ Path, Every string }
		Folders   []struct {
			Path  string
			Limit int64 `json:"limit_bytes"`
		}
	}
	for _, args := range [][]string{{"list", "--folders"}, {"schedule", "--folders"}, {"usage"}} {
		must(t, json.Unmarshal([]byte(c.do(t, slices.Concat([]string{"snapshot"}, args, []string{"-o", "json"})...)), &v))
	}
	for _, s := range v.Snapshots {
		lines = append(lines, fmt.Sprintf("snapshot %q of %q time=%s by=%q", s.Name, s.Path, s.Time, s.By))
		if _, err := os.Stat(filepath.Join(root, s.Path)); err == nil {
			lines = append(lines, hiddenManifest(t, root, filepath.Join(s.Path, dfs.SnapshotsLongName, s.Name))...)
		}
	}
	for _, s := range v.Schedules {
		lines = append(lines, fmt.Sprintf("schedule of %q every=%s", s.Path, s.Every))
	}
	for _, f := range v.Folders {
		if f.Limit > 0 {
			lines = append(lines, fmt.Sprintf("history of %q limit=%d", f.Path, f.Limit))
		}
	}
	return lines
}

// trashLines has a line for each entry of the trash. If there are any, it adds each folder's rule and what its
// hidden folder shows.
func trashLines(t *testing.T, c *cluster, root string) (lines []string) {
	t.Helper()
	type trash struct {
		Keep    int64 `json:"keep_seconds"`
		All     bool
		Entries []struct {
			Path, Removed, Due string
			UID                uint32
		}
	}
	list := func(args ...string) (v trash) {
		must(t, json.Unmarshal([]byte(c.do(t, append([]string{"trash", "list", "-o", "json"}, args...)...)), &v))
		return v
	}
	for _, e := range list("-r", root).Entries {
		lines = append(lines, fmt.Sprintf("trashed %q removed=%s due=%s by=%d", strings.TrimPrefix(e.Path, root+"/"), e.Removed, e.Due, e.UID))
	}
	if len(lines) == 0 {
		return nil
	}
	must(t, fs.WalkDir(os.DirFS(root), ".", func(folder string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return err
		}
		v := list(filepath.Join(root, folder))
		lines = append(lines, fmt.Sprintf("trash of %q keep=%d all=%t", folder, v.Keep, v.All))
		if len(v.Entries) > 0 {
			lines = append(lines, hiddenManifest(t, root, filepath.Join(folder, dfs.TrashName))...)
		}
		return nil
	}))
	return lines
}

// quotaLines has a line for each quota. It leaves out the names of users and groups, which differ between machines.
func quotaLines(t *testing.T, c *cluster) (lines []string) {
	t.Helper()
	var list struct {
		Quotas []struct {
			Kind, Name       string
			ID, Bytes, Files int64
			BytesMax         int64 `json:"bytes_limit"`
			FilesMax         int64 `json:"files_limit"`
			BytesSoft        int64 `json:"bytes_soft_limit"`
			FilesSoft        int64 `json:"files_soft_limit"`
			Grace            int64 `json:"grace_seconds"`
			Counted          bool
		}
	}
	must(t, json.Unmarshal([]byte(c.do(t, "quota", "list", "-o", "json")), &list))
	for _, q := range list.Quotas {
		whose := fmt.Sprint(q.ID)
		if q.Kind == "folder" {
			whose = fmt.Sprintf("%q", q.Name)
		}
		lines = append(lines, fmt.Sprintf("quota of %s %s bytes=%d/%d files=%d/%d counted=%t", q.Kind, whose, q.Bytes, q.BytesMax, q.Files, q.FilesMax, q.Counted))
		if q.BytesSoft > 0 || q.FilesSoft > 0 {
			lines = append(lines, fmt.Sprintf("soft limits of %s %s bytes=%d files=%d grace=%d", q.Kind, whose, q.BytesSoft, q.FilesSoft, q.Grace))
		}
	}
	return lines
}

// volumeLines has a line for each volume, with its admissions.
func volumeLines(t *testing.T, c *cluster) (lines []string) {
	t.Helper()
	var list struct {
		Volumes []struct {
			Name, ID, Claim, Path, State string
			Nodes                        []struct{ Node, Pods any }
		}
	}
	must(t, json.Unmarshal([]byte(c.do(t, "volumes", "list", "-o", "json")), &list))
	for _, v := range list.Volumes {
		lines = append(lines, fmt.Sprintf("volume %v", v))
	}
	return lines
}

// agingAndCopyLines has a line for each aging rule, backup, mirror and source of a mirror.
func agingAndCopyLines(t *testing.T, c *cluster) (lines []string) {
	t.Helper()
	var v struct {
		Rules []struct {
			Path, Policy string
			After        int64 `json:"after_seconds"`
		}
	}
	must(t, json.Unmarshal([]byte(c.do(t, "policy", "age", "-o", "json")), &v))
	for _, r := range v.Rules {
		lines = append(lines, fmt.Sprintf("aging %v", r))
	}
	for _, kind := range []string{"backup", "mirror"} {
		var list struct {
			Copies []struct{ ID, Path, Place, State string }
		}
		must(t, json.Unmarshal([]byte(c.do(t, kind, "list", "-o", "json")), &list))
		for _, one := range list.Copies {
			lines = append(lines, fmt.Sprintf("%s %v", kind, one))
		}
	}
	return lines
}

func sumOf(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return fmt.Sprintf("%x", h.Sum(nil)[:12]), err
}

// attributesOf has the extended attributes of a file, without those that dfs makes itself.
func attributesOf(path string) (string, error) {
	buf := make([]byte, 64<<10)
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		return "", err
	}
	names := strings.Split(strings.TrimSuffix(string(buf[:n]), "\x00"), "\x00")
	slices.Sort(names)
	var all strings.Builder
	for _, name := range names {
		if name == "" || strings.HasPrefix(name, "dfs.") {
			continue
		}
		n, err := unix.Lgetxattr(path, name, buf)
		if err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
		sum := sha256.Sum256(buf[:n])
		fmt.Fprintf(&all, " %s=%x", name, sum[:6])
	}
	return all.String(), nil
}

// surface is a set of lines: the commands, flags, JSON fields and metrics that the programs offer.
type surface map[string]bool

func (s surface) lines() (all []string) {
	for line := range s {
		all = append(all, line)
	}
	slices.Sort(all)
	return all
}

var (
	flagLine    = regexp.MustCompile(`(?m)^\s+(?:-(\w), )?--([a-z][\w-]*)`)
	commandList = regexp.MustCompile(`(?s)\[command\]\n(?:\n(?:Aliases|Examples):\n(?:  [^\n]*\n|\n)*?)*\n([A-Z].*?)\nFlags:`)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][\w-]*)`)
)

// addCommands adds the flags of a command, and all commands below it.
func (s surface) addCommands(t *testing.T, words ...string) {
	t.Helper()
	text := command(t, "/", filepath.Join(binaries, words[0]), append(slices.Clone(words[1:]), "--help")...)
	name := strings.Join(words, " ")
	for _, f := range flagLine.FindAllStringSubmatch(text, -1) {
		s["flag "+name+" --"+f[2]] = true
		if f[1] != "" {
			s["flag "+name+" -"+f[1]] = true
		}
	}
	list := commandList.FindStringSubmatch(text)
	if list == nil {
		return
	}
	for _, sub := range commandLine.FindAllStringSubmatch(list[1], -1) {
		if sub[1] != "help" && sub[1] != "completion" {
			s["command "+name+" "+sub[1]] = true
			s.addCommands(t, append(slices.Clone(words), sub[1])...)
		}
	}
}

// addFields adds the fields of what the commands that change nothing print as JSON.
func (s surface) addFields(t *testing.T, c *cluster, mount string) {
	t.Helper()
	file := filepath.Join(mount, "surface")
	must(t, writeSynced(file, make([]byte, 5000)))
	defer os.Remove(file)
	for _, words := range [][]string{{"status"}, {"servers", "list"}, {"master", "list"}, {"clients", "list"}, {"config", "list"}, {"jobs", "list"},
		{"lock", "list"}, {"where", file}, {"policy", "get", mount}, {"policy", "test", "copies=3"}, {"version"},
		{"snapshot", "list"}, {"snapshot", "schedule"}, {"quota", "list"}, {"auth", "list"}, {"auth", "status"}, {"disks", "list"}, {"log", file},
		{"du", mount}, {"s3", "key", "list"}, {"s3", "bucket", "list"}, {"volumes", "list"}, {"backup", "list"}, {"class", "list"}, {"policy", "age"}} {
		const warningsPass = `"$@" || test $? = 3` // a stored backup is late
		line := c.line("admin", slices.Concat([]string{"dfs", "--masters", strings.Join(c.addrs, ",")}, words, []string{"-o", "json"}))
		line = slices.Concat([]string{"sh", "-c", warningsPass, "sh"}, line)
		var value any
		must(t, json.Unmarshal([]byte(command(t, "/", line[0], line[1:]...)), &value))
		for i, word := range words {
			if strings.Contains(word, "/") {
				words[i] = "PATH"
			}
		}
		s.addValue("json "+strings.Join(words, " ")+" ", value)
	}
}

func (s surface) addValue(at string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			s[at+"."+name] = true
			s.addValue(at+"."+name, field)
		}
	case []any:
		for _, item := range v {
			s.addValue(at+"[]", item)
		}
	}
}

// addMetrics adds the metrics of a daemon.
func (s surface) addMetrics(t *testing.T, c *cluster, addr string) {
	t.Helper()
	transport := &http.Transport{DialContext: dialInside(c.hosts.all["admin"].holder), DisableKeepAlives: true}
	answer, err := (&http.Client{Transport: transport}).Get("http://" + addr + "/metrics")
	must(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	must(t, err)
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 2 && f[1] == "TYPE" && strings.HasPrefix(f[2], "dfs_") {
			s["metric "+f[2]] = true
		}
	}
}

// dialInside connects in the namespace of a process.
func dialInside(holder *exec.Cmd) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		done := make(chan struct{})
		go func() {
			defer close(done)
			runtime.LockOSThread() // and no unlock: the thread ends with this goroutine, for it stays in the namespace
			var ns *os.File
			if ns, err = os.Open(fmt.Sprintf("/proc/%d/ns/net", holder.Process.Pid)); err != nil {
				return
			}
			defer ns.Close()
			if err = unix.Setns(int(ns.Fd()), syscall.CLONE_NEWNET); err == nil {
				conn, err = (&net.Dialer{}).DialContext(ctx, network, addr)
			}
		}()
		<-done
		return conn, err
	}
}
