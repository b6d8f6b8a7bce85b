package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// gateway is a server that offers a folder of a mount by another protocol. It has its own network, so its ports
// are free, and closed to other programs of the machine.
type gateway struct {
	*process
	holder *exec.Cmd
}

func startGateway(t *testing.T, name string, args ...string) *gateway {
	t.Helper()
	holder, err := namespace()
	must(t, err)
	t.Cleanup(func() { end(holder) })
	must(t, runLine(inside(holder, "ip", "link", "set", "lo", "up")))
	g := &gateway{holder: holder}
	g.process = &process{name: name, args: inside(holder, args...), log: filepath.Join(t.TempDir(), name+".log")}
	must(t, g.start())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s:\n%s", g.name, lastLines(g.log, 30))
		}
		must(t, g.stop())
	})
	return g
}

// ask runs a client of the server.
func (g *gateway) ask(args ...string) (string, error) {
	if !g.alive() {
		return "", fmt.Errorf("%s has ended: %s", g.name, lastLines(g.log, 10))
	}
	line := inside(g.holder, args...)
	out, err := exec.Command(line[0], line[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, lastText(out, 1000))
	}
	return string(out), err
}

// TestSambaServesAMount offers a mount by SMB, as docs/manual/share.md says. All mounts see what a client of Samba writes, and that client
// reads what another mount changes.
func TestSambaServesAMount(t *testing.T) {
	t.Parallel() // it mostly waits
	c := shared.get(t)
	m, other := c.mount(t), c.mount(t)
	here, there := filepath.Join(m.dir, "samba"), filepath.Join(other.dir, "samba")
	mkdir(t, here)
	local := t.TempDir()
	conf := filepath.Join(local, "smb.conf")
	var text strings.Builder
	text.WriteString("[global]\nserver role = standalone server\nmap to guest = bad user\nguest account = root\ninterfaces = lo\nbind interfaces only = yes\nsmb ports = 445\ndisable spoolss = yes\nload printers = no\n")
	for _, name := range []string{"lock", "state", "cache", "private", "pid", "ncalrpc"} {
		mkdir(t, filepath.Join(local, name))
		option := map[string]string{"private": "private dir", "ncalrpc": "ncalrpc dir"}[name]
		if option == "" {
			option = name + " directory"
		}
		fmt.Fprintf(&text, "%s = %s\n", option, filepath.Join(local, name))
	}
	fmt.Fprintf(&text, "[dfs]\npath = %s\nguest ok = yes\nread only = no\nvfs objects = catia fruit streams_xattr\n", here)
	must(t, os.WriteFile(conf, []byte(text.String()), 0o644))
	g := startGateway(t, "smbd", tool(t, "smbd", "samba"), "--foreground", "--no-process-group", "--debug-stdout", "--configfile="+conf)
	tool(t, "smbclient", "smbclient")
	smb := func(commands string) (string, error) {
		return g.ask("smbclient", "--configfile="+conf, "--no-pass", "//127.0.0.1/dfs", "-c", "lcd "+local+"; "+commands)
	}
	must(t, eventually(30*time.Second, "Samba", func() error { _, err := smb("ls"); return err }))

	want := random(5<<20, 1)
	must(t, os.WriteFile(filepath.Join(local, "source"), want, 0o644))
	_, err := smb("mkdir folder; put source folder/made; rename folder/made folder/moved; put source gone; rm gone")
	must(t, err)
	sameFile(t, filepath.Join(there, "folder", "moved"), want)
	if _, err := os.Lstat(filepath.Join(there, "gone")); !os.IsNotExist(err) {
		t.Errorf("a file that the client has removed: %v", err)
	}
	// Word saves by two renames, and Finder keeps its tags in a named stream.
	tags := random(3000, 2)
	must(t, os.WriteFile(filepath.Join(local, "tags"), tags, 0o644))
	_, err = smb("put tags a.docx; put tags ~$a.docx; put source new.tmp; rename a.docx old.tmp; rename new.tmp a.docx; rm old.tmp; rm ~$a.docx; " +
		"put tags a.docx:com.apple.metadata; rename a.docx b.docx; get b.docx:com.apple.metadata tags-back")
	must(t, err)
	sameFile(t, filepath.Join(there, "b.docx"), want)
	sameFile(t, filepath.Join(local, "tags-back"), tags)
	if names, err := filepath.Glob(there + "/*"); err != nil || len(names) != 2 {
		t.Errorf("after a save there are %q, %v", names, err)
	}
	for round := range 5 {
		want = random(300_000+round, uint64(round))
		must(t, os.WriteFile(filepath.Join(there, "folder", "moved"), want, 0o644))
		must(t, os.WriteFile(filepath.Join(there, fmt.Sprint("new-", round)), nil, 0o644))
		out, err := smb("ls; get folder/moved back")
		must(t, err)
		if !strings.Contains(out, fmt.Sprint("new-", round)) {
			t.Errorf("round %d: a file that another mount has made is not in %s", round, out)
		}
		sameFile(t, filepath.Join(local, "back"), want)
	}
}

// TestNFSServesAMount offers a mount by NFS 4, with nfs-ganesha, which opens files by their handles. That
// server caches attributes and listings for a minute, unless an option turns that off.
func TestNFSServesAMount(t *testing.T) {
	t.Parallel() // it mostly waits
	c := shared.get(t)
	m, other := c.mount(t), c.mount(t)
	here, there := filepath.Join(m.dir, "nfs"), filepath.Join(other.dir, "nfs")
	mkdir(t, filepath.Join(here, "folder"))
	local := t.TempDir()
	conf := filepath.Join(local, "ganesha.conf")
	must(t, os.WriteFile(conf, fmt.Appendf(nil, `
NFS_CORE_PARAM { Protocols = 4; NFS_Port = 2049; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; }
NFSV4 { Graceless = true; RecoveryBackend = fs; RecoveryRoot = %q; }
EXPORT { Export_Id = 1; Path = %q; Pseudo = /dfs; Access_Type = RW; Squash = No_Root_Squash; SecType = sys; Protocols = 4; Transports = TCP; Attr_Expiration_Time = 0; FSAL { Name = VFS; } }
`, local, here), 0o644))
	g := startGateway(t, "ganesha.nfsd", tool(t, "ganesha.nfsd", "nfs-ganesha-vfs"), "-F", "-L", "STDERR", "-f", conf, "-p", filepath.Join(local, "pid"))
	for _, name := range []string{"nfs-ls", "nfs-cp", "nfs-cat"} {
		tool(t, name, "libnfs-utils")
	}
	url := func(name string) string { return "nfs://127.0.0.1/dfs/" + name + "?version=4" }
	must(t, eventually(60*time.Second, "the NFS server", func() error { _, err := g.ask("nfs-ls", url("")); return err }))

	for i := range 10 {
		want := random(300*i, uint64(i)) // nfs-cp of libnfs 4.0 fails with 4,000 bytes by NFS 4, whatever the server's disk is
		must(t, os.WriteFile(filepath.Join(local, "source"), want, 0o644))
		name := fmt.Sprint("folder/copied-", i)
		_, err := g.ask("nfs-cp", filepath.Join(local, "source"), url(name))
		must(t, err)
		sameFile(t, filepath.Join(there, name), want)
	}
	for round := range 5 {
		want := bytes.Repeat(fmt.Appendln(nil, "round", round), 200_000)
		must(t, os.WriteFile(filepath.Join(there, "folder", "large"), want, 0o644))
		must(t, os.WriteFile(filepath.Join(there, fmt.Sprint("new-", round)), nil, 0o644))
		out, err := g.ask("nfs-cat", url("folder/large"))
		must(t, err)
		if out != string(want) {
			t.Errorf("round %d: the client reads %d bytes that differ from the %d of another mount", round, len(out), len(want))
		}
		out, err = g.ask("nfs-ls", url(""))
		must(t, err)
		if !strings.Contains(out, fmt.Sprint("new-", round)) {
			t.Errorf("round %d: a file that another mount has made is not in %s", round, out)
		}
	}
}

func sameFile(t *testing.T, path string, want []byte) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s: %d bytes, %v; want %d, or they differ", path, len(got), err, len(want))
	}
}
