package e2e

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// repeat runs fn again and again until stop, or the end of the test.
func repeat(t *testing.T, fn func() error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			if err := fn(); err != nil {
				t.Error(err)
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

// An admin finds a busy file, its client and its user, and sees where the time of an operation goes.
func TestTopAndTraceFindTheBusyFile(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	writer, reader := c.mount(t), c.mount(t)
	const hot = "/site/hot \x1b[2J"
	must(t, os.Mkdir(writer.dir+"/site", 0o755))
	must(t, os.WriteFile(writer.dir+"/calm", nil, 0o644))
	f, err := os.Create(writer.dir + hot) // it is open before any admin watches
	must(t, err)
	t.Cleanup(func() { f.Close() })
	repeat(t, func() error {
		if _, err := f.WriteAt(make([]byte, 8192), 0); err != nil {
			return err
		}
		return f.Sync()
	})
	repeat(t, func() error { return os.Chmod(writer.dir+"/calm", 0o644) })
	stopReader := repeat(t, func() error { _, err := os.ReadFile(reader.dir + hot); return err })

	wantTop := func(name string, args ...string) {
		t.Helper()
		must(t, eventually(time.Minute, "dfs top "+strings.Join(args, " "), func() error {
			var top struct {
				Rows []struct {
					Name    string
					Written int `json:"written_bytes"`
					Fetched int `json:"fetched_bytes"`
					Recalls int
				}
			}
			c.asJSON(t, "dfs.top/v1", &top, append([]string{"top", "--for", "2s", "--sort", "written"}, args...)...)
			if len(top.Rows) == 0 || !strings.HasSuffix(top.Rows[0].Name, name) || top.Rows[0].Written == 0 || (top.Rows[0].Recalls == 0) != (name == "root") || name == hot && top.Rows[0].Fetched == 0 {
				return fmt.Errorf("want %q first, got %+v", name, top.Rows)
			}
			return nil
		}))
	}
	wantTop(":" + writer.dir)
	wantTop(hot, "--by", "file")
	wantTop("/site", "--by", "Folder", reader.dir+"/site")
	wantTop("root", "--by", "user")
	c.says(t, 1, "is no client", "trace", "no-such-host")

	// The trace goes on under the next leader.
	line := c.line("admin", []string{"dfs", "--masters", strings.Join(c.addrs, ","), "trace", "--root", "/site", "-o", "json", "--for", "2m"})
	trace := exec.Command(line[0], line[1:]...)
	out, err := trace.StdoutPipe()
	must(t, err)
	must(t, trace.Start())
	stopTrace := sync.OnceFunc(func() {
		_ = trace.Process.Signal(os.Interrupt)
		_, _ = io.Copy(io.Discard, out)
		if err := trace.Wait(); err != nil {
			t.Errorf("dfs trace after Ctrl-C: %v", err)
		}
	})
	defer stopTrace()
	lines := json.NewDecoder(out)
	await := func(since time.Time) {
		for want := map[string]bool{"fsync": true, "recall": true, "leader": true}; len(want) > 0; {
			var op struct {
				Time                    time.Time
				Client, Operation, Path string
				Seconds                 float64
				Leader                  float64 `json:"leader_seconds"`
				Chunks                  float64 `json:"chunk_server_seconds"`
				Disk                    float64 `json:"disk_seconds"`
				Kernel                  float64 `json:"kernel_seconds"`
			}
			if err := lines.Decode(&op); err != nil || !strings.HasPrefix(op.Path, "/site") {
				t.Fatalf("the trace lacks %v, and has %+v, %v", want, op, err)
			}
			switch {
			case op.Time.Before(since) || op.Path != hot:
			case op.Operation == "fsync" && op.Disk > 0 && op.Chunks+op.Disk > op.Seconds/2, op.Operation == "recall" && op.Kernel > 0:
				delete(want, op.Operation)
			case strings.HasSuffix(op.Client, reader.dir) && op.Leader > op.Seconds/2:
				delete(want, "leader")
			}
		}
	}
	await(time.Time{})
	c.leader(t).kill()
	await(time.Now())

	// The mount has no name for this file, because another one has moved it.
	stopReader()
	must(t, os.Rename(reader.dir+hot, reader.dir+"/site/moved"))
	repeat(t, func() error { _, err := os.ReadFile(reader.dir + "/site/moved"); return err })
	stopTrace()
	time.Sleep(3 * time.Second) // the mount forgets the names of the last watch
	wantTop("/site/moved", "--by", "file")
}

// browser logs in by the link that dfs page prints, and returns what loads the page.
func (c *cluster) browser(t *testing.T, master string) (load func() string) {
	t.Helper()
	var page struct {
		Link string
		Sum  string `json:"certificate_sha256"`
	}
	c.asJSON(t, "dfs.page/v1", &page, "page", "--masters", master)
	jar, err := cookiejar.New(nil)
	must(t, err)
	client := http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		InsecureSkipVerify: true, // as a person does, the test compares the fingerprint
		VerifyConnection: func(s tls.ConnectionState) error {
			if got := fmt.Sprintf("%X", sha256.Sum256(s.PeerCertificates[0].Raw)); got != strings.ReplaceAll(page.Sum, ":", "") {
				return fmt.Errorf("the page has the certificate %s, not %s", got, page.Sum)
			}
			return nil
		},
	}}}
	return func() string {
		t.Helper()
		reply, err := client.Get(page.Link)
		must(t, err)
		defer reply.Body.Close()
		text, err := io.ReadAll(reply.Body)
		must(t, err)
		return string(text)
	}
}

// pageShows waits until the page has all parts.
func pageShows(t *testing.T, load func() string, parts ...string) {
	t.Helper()
	must(t, eventually(time.Minute, "the page", func() error {
		text := load()
		for _, part := range parts {
			if !strings.Contains(text, part) || strings.Contains(text, "<script>") {
				time.Sleep(time.Second)
				return fmt.Errorf("want %q in\n%s", part, text)
			}
		}
		return nil
	}))
}

// The page of a master that does not lead shows the cluster, its faults, and at last that no master leads.
func TestPageShowsTheClusterAndItsFaults(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	m := c.mount(t)
	dir := filepath.Join(m.dir, "<script>")
	must(t, os.Mkdir(dir, 0o755))
	c.says(t, 0, "", "quota", "set", dir, "1M")
	c.says(t, 0, "", "snapshot", "create", "first")
	stop := repeat(t, func() error { return writeSynced(m.dir+"/busy", make([]byte, 64<<10)) })
	must(t, writeSynced(dir+"/large", make([]byte, 1000<<10)))
	load := c.browser(t, c.addrs[2])
	pageShows(t, load, "<title>ok", "/&lt;script&gt;", "1000.0 KiB of 1.0 MiB", "QUOTA_NEAR", ">first<", filepath.Join(c.dir, "chunk-2"), m.dir, `class="line-1" d="M`)
	c.says(t, 0, "ok", "disks", "list")
	c.chunks[1].kill()
	pageShows(t, load, "<title>degraded", "chunk server chunk-2 at", "Next: start dfs-chunk there again")
	c.says(t, 3, "SERVER_DOWN", "doctor")
	t.Run("in Chromium", func(t *testing.T) {
		if !*full {
			t.Skip("it needs Chromium: scripts/test long runs it")
		}
		c.inChromium(t)
	})
	stop()
	must(t, m.umount(time.Minute))
	c.masters[0].kill()
	c.masters[1].kill()
	load = c.browser(t, c.addrs[2])
	pageShows(t, load, "<title>critical", "NO_LEADER", "Last hour")
}

// inChromium loads the page on a desk and on a phone. With -keep, the screenshots stay in the cluster's folder.
func (c *cluster) inChromium(t *testing.T) {
	for name, flags := range map[string][]string{
		"desk":  {"--window-size=1200,1900"},
		"phone": {"--window-size=390,2600", "--blink-settings=preferredColorScheme=0"},
	} {
		out, _ := c.admin(t, "page")
		text := command(t, c.dir, tool(t, "chromium", "chromium"), append(flags, "--headless", "--no-sandbox", "--ignore-certificate-errors", "--disable-background-networking",
			"--user-data-dir="+filepath.Join(c.dir, name), "--screenshot="+filepath.Join(c.dir, name+".png"), "--dump-dom", "--enable-logging=stderr", strings.TrimSpace(out))...)
		if !strings.Contains(text, "SERVER_DOWN") || strings.Contains(text, "Content Security Policy") {
			t.Errorf("%s: Chromium says\n%s", name, text)
		}
	}
}
