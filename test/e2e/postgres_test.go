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

// postgres is a database of pgbench in a folder of a cluster.
type postgres struct {
	t                  *testing.T
	bin, sockets, data string
}

// startPostgres makes the database on a mount, and leaves its server running.
func startPostgres(t *testing.T, c *cluster, m *mount, data string) *postgres {
	t.Helper()
	tool(t, "pg_ctlcluster", "postgresql")
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/pg_amcheck")
	must(t, err)
	if len(found) == 0 {
		t.Fatal("no pg_amcheck in /usr/lib/postgresql")
	}
	sockets, err := os.MkdirTemp("", "dfs-pg-") // their paths have to be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(sockets) })
	must(t, os.Chmod(sockets, 0o777))
	for dir := c.dir; len(dir) > 1 && strings.HasPrefix(dir, os.TempDir()) && dir != os.TempDir(); dir = filepath.Dir(dir) {
		must(t, os.Chmod(dir, 0o755)) // another user needs access
	}
	p := &postgres{t, filepath.Dir(found[len(found)-1]), sockets, data}
	mkdir(t, filepath.Join(m.dir, data))
	command(t, "/", "chown", "postgres", filepath.Join(m.dir, data))
	must(t, os.Chmod(filepath.Join(m.dir, data), 0o700))
	p.run("initdb", "-D", filepath.Join(m.dir, data), "-A", "trust")
	p.ctl(m, "start")
	p.run("createdb", "bench")
	p.run("pgbench", "-i", "-q", "-s", "1", "bench")
	return p
}

func (p *postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command("runuser", append([]string{"-u", "postgres", "--", filepath.Join(p.bin, name)}, args...)...)
	cmd.Dir, cmd.Env = "/", append(os.Environ(), "PGHOST="+p.sockets, "PGPORT=5499")
	return cmd
}

func (p *postgres) run(name string, args ...string) string {
	p.t.Helper()
	log, err := os.CreateTemp(p.sockets, "out-") // pg_ctl leaves the server with its output
	must(p.t, err)
	defer log.Close()
	cmd := p.command(name, args...)
	cmd.Stdout, cmd.Stderr = log, log
	err = cmd.Run()
	out, _ := os.ReadFile(log.Name())
	if err != nil {
		p.t.Fatalf("%s: %v\n%s\nthe server's log: %s", name, err, out, lastText(p.log(), 2000))
	}
	return string(out)
}

func (p *postgres) log() []byte {
	text, _ := os.ReadFile(filepath.Join(p.sockets, "log"))
	return text
}

func (p *postgres) ctl(m *mount, verb string) {
	p.t.Helper()
	dir := filepath.Join(m.dir, p.data)
	if verb == "start" {
		p.t.Cleanup(func() { _ = p.command("pg_ctl", "-D", dir, "-m", "immediate", "stop").Run() })
	}
	p.run("pg_ctl", "-D", dir, "-w", "-l", filepath.Join(p.sockets, "log"), "-o", fmt.Sprintf("-k %s -p 5499 -c listen_addresses=", p.sockets), verb)
}

func (p *postgres) sums() string {
	return p.run("psql", "bench", "-At", "-c",
		"SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(bbalance) FROM pgbench_branches), (SELECT sum(delta) FROM pgbench_history)")
}

// TestPostgres runs PostgreSQL with its data on a mount. It kills the leading master and a chunk server
// meanwhile, and checks the data from another mount. It also starts from a snapshot that it has taken under load.
func TestPostgres(t *testing.T) {
	seconds := 12
	if *full {
		seconds = 60
	}
	c := newCluster(t, options{})
	a, b := c.mount(t, "allow-other"), c.mount(t, "allow-other")
	p := startPostgres(t, c, a, "pg")

	bench := make(chan error, 1)
	go func() {
		out, err := p.command("pgbench", "-c", "4", "-T", fmt.Sprint(seconds), "bench").CombinedOutput()
		if err == nil && !bytes.Contains(out, []byte("number of failed transactions: 0 ")) {
			err = fmt.Errorf("transactions have failed")
		}
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		} else {
			t.Logf("%s", lastText(out, 200))
		}
		bench <- err
	}()
	part := time.Duration(seconds) * time.Second / 4
	time.Sleep(part)
	c.do(t, "snapshot", "create", "busy")
	c.leader(t).kill()
	time.Sleep(part)
	c.chunks[1].kill()
	must(t, <-bench)

	p.run("psql", "bench", "-c", "CREATE EXTENSION amcheck")
	p.run("pg_amcheck", "bench")
	before := p.sums()
	if f := strings.Split(strings.TrimSpace(before), "|"); len(f) != 3 || f[0] != f[1] || f[1] != f[2] {
		t.Errorf("sums that must be the same: %s", before)
	}
	p.ctl(a, "stop")
	p.ctl(b, "start")
	if after := p.sums(); after != before {
		t.Errorf("from the other mount: %s, was %s", after, before)
	}
	p.ctl(b, "stop")

	c.do(t, "snapshot", "restore", filepath.Join(b.dir, p.data), "--at", "busy", "--yes")
	// The first server may still be a zombie, which PostgreSQL takes for a server that runs.
	must(t, os.Remove(filepath.Join(b.dir, p.data, "postmaster.pid")))
	p.ctl(b, "start") // as after a power cut
	p.run("pg_amcheck", "--install-missing", "bench")
	old := p.sums()
	if f := strings.Split(strings.TrimSpace(old), "|"); len(f) != 3 || f[0] != f[1] || f[1] != f[2] || old == before {
		t.Errorf("sums in the snapshot, which must be the same, and not those of the end: %s", old)
	}
	p.ctl(b, "stop")
}
