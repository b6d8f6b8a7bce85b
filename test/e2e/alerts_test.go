package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"dfs"
	"dfs/internal/daemon/health"
	"dfs/internal/disk"
	"dfs/proto/metapb"
	"dfs/rpc"
	"dfs/test/lostfs"
)

// Each test here makes faults, and waits until a real Prometheus fires their alerts.

// firedBy has the alerts of each test: codes of health, or names of rules. At the end of the test, Prometheus must have fired them all.
var firedBy = map[string][]string{
	"TestPrometheusFiresAlertsAndFillsTheBoards": {"QUOTA_NEAR", "QUOTA_SOFT", "OPEN_TO_ALL", "SERVER_DOWN", "MASTER_DOWN", "PG_DEGRADED", "REPAIRING", "PG_UNWRITABLE", "CHUNKS_UNREADABLE", "NO_LEADER"},
	"TestAlertsOfAClusterThatIsHalfSetUp":        {"MASTER_FEW", "NO_CHUNK_SERVERS", "POLICY_UNSATISFIED", "OLD_AUTHORITY", "BACKUP_OLD"},
	"TestAlertsOfAnAdminsWork":                   {"SERVER_MAINTENANCE", "SERVER_DRAINING", "SERVER_DRAINED", "SCRUB_LATE", "WAITING_FOR_CLIENTS"},
	"TestAlertOfANearBound":                      {"BOUND_NEAR"},
	"TestAlertsOfFullDisks":                      {"DfsSpaceLow", "SERVER_FULL", "HISTORY_SHORTENED", "HISTORY_AT_FLOOR", "SNAPSHOT_OLD", "MASTER_FULL"},
	"TestAlertsOfFailingDisks":                   {"DfsBadReads", "SERVER_SLOW", "DISK_HUNG", "DISK_UNREADABLE"},
}

// alertsOf returns the names of the rules that a test fires.
func alertsOf(test string) (names []string) {
	for _, name := range firedBy[test] {
		if !strings.HasPrefix(name, "Dfs") {
			name = health.AlertName(name)
		}
		names = append(names, name)
	}
	return names
}

// TestEachAlertHasItsFault fails for a new alert whose fault no test makes. The rules for codes of health come from one
// pattern, which the tests here prove. So for a further code, a test of the status is enough: a wrong clock needs virtual time.
func TestEachAlertHasItsFault(t *testing.T) {
	self, err := os.Executable()
	must(t, err)
	tests := strings.Fields(command(t, "", self, "-test.list=.", "-bin", binaries))
	var fired []string
	for test := range firedBy {
		if !slices.Contains(tests, test) {
			t.Errorf("there is no %s", test)
		}
		fired = append(fired, alertsOf(test)...)
	}
	for _, rule := range health.Rules().Groups[0].Rules {
		if !slices.Contains(fired, rule.Alert) && !statusIsTested(rule.Alert) {
			t.Errorf("no test makes the fault of %s", rule.Alert)
		}
	}
}

// statusIsTested reports whether a test with running masters names the code of an alert, as text or by its constant.
func statusIsTested(alert string) bool {
	for _, code := range health.Codes {
		if health.AlertName(code.Name) == alert {
			return runLine([]string{"grep", "-rqwF", "--include=*_test.go", "-e", code.Name, "-e", "health." + strings.TrimPrefix(alert, "Dfs"),
				filepath.Join(repository(), "test"), filepath.Join(repository(), "meta", "server"), filepath.Join(repository(), "mirror", "daemon"),
				filepath.Join(repository(), "s3", "webhook")}) == nil
		}
	}
	return false
}

func TestAlertsOfAClusterThatIsHalfSetUp(t *testing.T) {
	t.Parallel()
	c, p := newWatchedCluster(t, options{masters: 1, chunks: 1, masterArgs: []string{"--expected", "3"},
		start: func(c *cluster) error { return c.masters[0].start() }})
	p.fires(t, "MASTER_FEW", "NO_CHUNK_SERVERS")
	must(t, c.chunks[0].start())
	p.fires(t, "POLICY_UNSATISFIED")
	c.allowed(t, "policy", "set", "--root", "/", "copies=1")
	p.await(t, `absent(ALERTS{code=~"PG_.*|POLICY_.*", severity!="note"})`, "") // one server is enough for that
	c.allowed(t, "auth", "require")
	c.allowed(t, "auth", "enable", "--new-ca")
	p.fires(t, "OLD_AUTHORITY")
	c.says(t, 0, "", "config", "set", "backup-every=1s")
	c.chunks[0].kill()
	p.fires(t, "BACKUP_OLD")
}

func TestAlertsOfAnAdminsWork(t *testing.T) {
	t.Parallel()
	c, p := newWatchedCluster(t, options{chunks: 4})
	m := c.mount(t, p.mount)
	c.allowed(t, "servers", "maintenance", "chunk-4", "--for", "1h")
	must(t, c.chunks[3].stop())
	p.fires(t, "SERVER_MAINTENANCE")
	must(t, c.chunks[3].start())
	must(t, c.waitHealthy(healthyTimeout))

	// Placement is random, and a server with only a few bytes is drained before Prometheus looks.
	must(t, eventually(2*time.Minute, "a large fragment on chunk-4", func() error {
		f, err := os.CreateTemp(m.dir, "large")
		must(t, err)
		must(t, errors.Join(f.Close(), writeSynced(f.Name(), random(dfs.ChunkBytes, 1))))
		if command(t, "", "find", c.dir+"/chunk-4/chunks", "-size", "+50M") == "" {
			return os.ErrNotExist
		}
		return nil
	}))
	c.says(t, 0, "", "config", "set", "scrub-rate=64KiB")
	c.says(t, 0, "", "config", "set", "scrub-every=1m")
	c.says(t, 0, "", "config", "set", "repair-rate=64KiB")
	c.allowed(t, "servers", "drain", "chunk-4")
	p.fires(t, "SERVER_DRAINING")
	c.says(t, 0, "", "config", "set", "repair-rate=")
	p.fires(t, "SERVER_DRAINED")
	p.fires(t, "SCRUB_LATE")

	// The next leader waits for a mount that stands still.
	must(t, writeSynced(m.dir+"/small", []byte("the mount does not rest")))
	leader := c.leader(t)
	worker := m.worker()
	must(t, syscall.Kill(worker, syscall.SIGSTOP))
	defer func() { must(t, syscall.Kill(worker, syscall.SIGCONT)) }()
	leader.kill()
	p.fires(t, "WAITING_FOR_CLIENTS")
}

func TestAlertOfANearBound(t *testing.T) {
	t.Parallel()
	c, p := newWatchedCluster(t, options{masters: 1, masterArgs: []string{"--session-ttl", "10m"}})
	pool := rpc.NewPool(0, nil)
	defer pool.Close()
	masters := rpc.NewMasters(pool, c.addrs, slog.New(slog.DiscardHandler))
	defer masters.Close()
	var leak errgroup.Group
	leak.SetLimit(64)
	for i := range uint64(3300) { // a program that closes no client
		leak.Go(func() error {
			return masters.Call(t.Context(), func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := metapb.NewMetaClient(conn).OpenSession(ctx, &metapb.OpenSessionRequest{Nonce: 2*i + 1})
				return err
			})
		})
	}
	must(t, leak.Wait())
	p.fires(t, "BOUND_NEAR")
	c.says(t, 0, "of at most 4096 sessions of the machine", "status")
}

func TestAlertsOfFullDisks(t *testing.T) {
	t.Parallel()
	masterDirs := []string{t.TempDir(), t.TempDir(), smallDisk(t, "master-3", 256<<20)}
	chunkDirs := []string{t.TempDir(), t.TempDir(), smallDisk(t, "chunk-3", 256<<20)}
	c, p := newWatchedCluster(t, options{chunkArgs: smallReserve(),
		masterDir: func(i int) string { return masterDirs[i] }, chunkDir: func(i int) string { return chunkDirs[i] }})
	m := c.mount(t, p.mount)
	c.says(t, 0, "", "trash", "set", m.dir, "7d", "--all")
	must(t, writeSynced(m.dir+"/removed", []byte("history")))
	must(t, os.Remove(m.dir+"/removed"))
	must(t, writeSynced(m.dir+"/kept", []byte("first version")))
	c.says(t, 0, "", "config", "set", "snapshot-every=1s")
	inSnapshot(t, m, "kept")
	c.says(t, 0, "", "config", "set", "snapshot-every=0s")
	must(t, writeSynced(m.dir+"/kept", []byte("other version")))
	c.says(t, 0, "", "snapshot", "limit", m.dir, "10")
	p.fires(t, "HISTORY_AT_FLOOR")
	fillUpTo(t, chunkDirs[2], 40<<20)
	p.await(t, `ALERTS{alertstate="firing", alertname="DfsSpaceLow"}`, "server", "chunk-3")
	fillUpTo(t, chunkDirs[2], 8<<20)
	p.fires(t, "SERVER_FULL")
	mkdir(t, m.dir+"/changed")
	c.says(t, 0, "", "config", "set", "snapshot-every=1s")
	p.fires(t, "HISTORY_SHORTENED", "SNAPSHOT_OLD")
	fillUpTo(t, masterDirs[2], 4<<20)
	p.fires(t, "MASTER_FULL")
}

// fillUpTo takes room on the disk of a data folder, as another program would, until so many bytes are free.
func fillUpTo(t *testing.T, dir string, free int64) {
	t.Helper()
	var st syscall.Statfs_t
	must(t, syscall.Statfs(dir, &st))
	f, err := os.CreateTemp(filepath.Dir(dir), "filler")
	must(t, err)
	must(t, errors.Join(syscall.Fallocate(int(f.Fd()), 0, 0, int64(st.Bavail)*st.Bsize-free), f.Close()))
}

func TestAlertsOfFailingDisks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	bad, err := lostfs.Mount(dir)
	must(t, err)
	t.Cleanup(func() { must(t, bad.Unmount()) })
	dirs := []string{dir + "/data", t.TempDir(), t.TempDir()}
	c, p := newWatchedCluster(t, options{chunkArgs: smallReserve(), chunkDir: func(i int) string { return dirs[i] }})
	m := c.mount(t, p.mount)

	must(t, writeSynced(m.dir+"/damaged", random(dfs.PageBytes, 1)))
	p.await(t, `count(dfs_chunk_bad_reads_total == 0) == 3`, "")
	for _, data := range dirs { // a mount may read any copy
		fragments, err := filepath.Glob(data + "/chunks/*/*")
		must(t, err)
		for _, name := range fragments {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			must(t, err)
			_, err = f.WriteAt([]byte("other bytes"), dfs.FirstRecord+dfs.PageBytes)
			must(t, errors.Join(err, f.Close()))
		}
	}
	if _, err := os.ReadFile(c.mount(t).dir + "/damaged"); !errors.Is(err, syscall.EIO) {
		t.Fatalf("a read of damaged bytes: %v", err)
	}
	p.await(t, `ALERTS{alertstate="firing", alertname="DfsBadReads"}`, "")

	heal := bad.Fail(disk.Rule{Op: disk.OpSync, Path: "*", Delay: 150 * time.Millisecond})
	stop := repeat(t, func() error { return writeSynced(m.dir+"/busy", make([]byte, dfs.PageBytes)) })
	p.fires(t, "SERVER_SLOW")
	stop()
	heal()

	answers := make(chan struct{})
	answer := sync.OnceFunc(func() { close(answers) })
	defer answer()
	heal = bad.Fail(disk.Rule{Path: "*", Do: func() { <-answers }})
	p.fires(t, "DISK_HUNG")
	must(t, eventually(time.Minute, "the hung disk in the list", func() error { // a server that answers late is "unknown"
		if out, code := c.admin(t, "disks", "list"); code != 0 || !strings.Contains(out, "hung") {
			return errors.New(out)
		}
		return nil
	}))
	heal()
	answer()

	defer bad.Fail(disk.Rule{Path: "*", Err: syscall.EIO})()
	p.fires(t, "DISK_UNREADABLE")
}

// The page, dfs top, the boards and the alerts show a drill while it runs, and its end.
func TestDrillShowsEverywhere(t *testing.T) {
	t.Parallel()
	c, p := newWatchedCluster(t, options{})
	m := c.mount(t, p.mount)
	must(t, os.Mkdir(m.dir+"/limited", 0o755))
	c.says(t, 0, "", "quota", "set", m.dir+"/limited", "1G")
	repeat(t, func() error { return writeSynced(m.dir+"/limited/busy", make([]byte, dfs.PageBytes)) })
	load := c.browser(t, c.addrs[2])
	p.fillsTheBoards(t)
	drills := []struct{ kind, name, code string }{{"server", "chunk-2", "SERVER_DOWN"}, {"master", "master-1", "MASTER_DOWN"}}
	if !*full {
		drills = drills[:1]
	}
	for _, drill := range drills {
		c.allowed(t, "drill", drill.kind, drill.name, "--dry-run")
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() {
			if out, code := c.admin(t, "drill", drill.kind, drill.name, "--for", "40s", "--yes"); code != 0 {
				t.Errorf("the drill has exit code %d: %s", code, out)
			}
		})
		p.fires(t, drill.code)
		pageShows(t, load, "<title>degraded", drill.code, drill.name+" at")
		p.await(t, "dfs_health == 1", "")
		p.fillsTheBoards(t)
		c.says(t, 0, "/limited/busy", "top", "--by", "file", "--for", "3s")
		p.fires(t, drill.code) // the drill has lasted so far
		wg.Wait()
		pageShows(t, load, "<title>ok")
		p.await(t, fmt.Sprintf("absent(ALERTS{code=%q})", drill.code), "")
	}
}
