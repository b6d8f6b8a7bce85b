package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/daemon/health"
	"dfs/internal/host/loopback"
	"dfs/test/s3client"
)

// The key of these tests.
const s3ID, s3Secret = "test-user", "test-secret"

// buildS3 adds the gateway to the programs. It is in a module of its own, and most runs of single tests do not need it.
var buildS3 = sync.OnceValue(func() error {
	if *bin != "" {
		return nil
	}
	return runLine([]string{"go", "-C", filepath.Join(repository(), "s3"), "build", "-buildvcs=false", "-o", binaries, "./cmd/..."})
})

// s3Gateway starts a gateway, and adds the key.
func (c *cluster) s3Gateway(t *testing.T, args ...string) *process {
	t.Helper()
	must(t, buildS3())
	asAdmin := func(args ...string) string {
		line := c.line(c.masters[0].name, []string{"dfs", "--masters", strings.Join(c.addrs, ","), "--timeout=60s"})
		return command(t, "/", "sh", slices.Concat([]string{"-c", `echo "$0" | "$@"`, s3Secret}, line, args)...)
	}
	asAdmin("s3", "key", "import", "test", s3ID, "--user=0", "--path=/")
	masters := regexp.MustCompile(`(?m)^dfs1-\S+`).FindString(asAdmin("auth", "token", "--role=s3"))
	p := c.process("s3", append([]string{"dfs-s3", "--masters", masters, "--dir", c.dir + "/s3", "--admin-listen=", "--op-timeout=3m"}, args...)...)
	t.Cleanup(p.kill)
	serveS3(t, p)
	return p
}

// serveS3 starts the process of a gateway, and waits until it serves.
func serveS3(t *testing.T, p *process) {
	t.Helper()
	must(t, cmp.Or(os.RemoveAll(p.log), p.start()))
	must(t, eventually(3*time.Minute, "the gateway", func() error {
		if log := lastLines(p.log, 1000); !strings.Contains(log, "serving S3") {
			return errors.New(log)
		}
		return nil
	}))
}

// localS3 starts a gateway on a free port of this host, with the bucket "box".
func (c *cluster) localS3(t *testing.T, args ...string) (*process, *s3client.Client) {
	t.Helper()
	p := c.s3Gateway(t, append(args, "--listen=127.0.0.1:0")...)
	must(t, clientOfS3(p).Put("box", nil))
	return p, clientOfS3(p)
}

func clientOfS3(p *process) *s3client.Client {
	return s3client.New(regexp.MustCompile(`serving S3" url=(\S+)`).FindStringSubmatch(lastLines(p.log, 1000))[1], s3ID, s3Secret)
}

// s3Programs copy the folder "in" to a bucket, and from there to $OUT. The tests of s3/gateway use the AWS SDK for Go.
var s3Programs = []struct{ name, script string }{
	{"rclone", `export RCLONE_CA_CERT=$AWS_CA_BUNDLE; unset AWS_CA_BUNDLE
		rclone config create dfs s3 provider=Other env_auth=true endpoint=https://$HOST upload_cutoff=5M
		rclone sync in dfs:rclone/first; rclone move dfs:rclone/first dfs:rclone/in; rclone check in dfs:rclone/in
		diff -r in $MOUNT/rclone/in; cp -r in $MOUNT/rclone/mounted; rclone sync dfs:rclone/mounted $OUT; rm -r $MOUNT/rclone/mounted; rclone purge dfs:rclone`},
	{"s3cmd", `s3() { s3cmd --host=$HOST --host-bucket=$HOST --region=us-east-1 --ca-certs=$AWS_CA_BUNDLE --multipart-chunk-size-mb=5 "$@"; }
		s3 mb s3://s3cmd; s3 sync in s3://s3cmd/; s3 info s3://s3cmd/in/large; diff -r in $MOUNT/s3cmd/in
		mkdir $OUT; s3 sync s3://s3cmd/in/ $OUT/; s3 rb --recursive --force s3://s3cmd`},
	{"restic", `export RESTIC_PASSWORD=x; r() { restic -r s3:https://$HOST/restic --cacert $AWS_CA_BUNDLE --no-cache "$@"; }
		r init; (cd in; r backup .); r check --read-data; r restore latest --target $OUT`},
	{"boto3", `/usr/bin/python3 -c '
import boto3, os, pathlib
bucket = boto3.resource("s3", endpoint_url="https://" + os.environ["HOST"]).create_bucket(Bucket="boto3")
for file in filter(pathlib.Path.is_file, pathlib.Path("in").rglob("*")):
    bucket.upload_file(str(file), str(file.relative_to("in")))
for found in bucket.objects.page_size(2):
    file = pathlib.Path(os.environ["OUT"], found.key)
    file.parent.mkdir(parents=True, exist_ok=True)
    bucket.download_file(found.key, str(file))
bucket.objects.delete()
bucket.delete()'`},
}

// The programs are on a host that reaches only the cluster, and speak HTTPS.
func TestS3Programs(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1, hosts: newHosts(t)})
	h, err := c.hosts.add("s3")
	must(t, err)
	c.s3Gateway(t, "--listen", h.at("7600"))
	m, dir := c.mount(t), t.TempDir()
	command(t, dir, "sh", "-ec", `mkdir -p in/d/e; head -c 9000000 /dev/urandom >in/large; : >in/d/empty; echo text >"in/d/e/a b+c%é"`)
	for _, p := range s3Programs {
		t.Run(p.name, func(t *testing.T) {
			line := inside(c.hosts.all["admin"].holder, "env", "-i", "PATH=/usr/bin:/bin", "LANG=C.UTF-8", "HOME="+dir, "TMPDIR="+dir, "HOST="+h.at("7600"), "MOUNT="+m.dir, "OUT=out-"+p.name,
				"AWS_EC2_METADATA_DISABLED=true", "AWS_DEFAULT_REGION=us-east-1", "AWS_ACCESS_KEY_ID="+s3ID, "AWS_SECRET_ACCESS_KEY="+s3Secret, "AWS_CA_BUNDLE="+c.dir+"/s3/s3.crt",
				"sh", "-exc", p.script+"\ndiff -r in $OUT")
			command(t, dir, line[0], line[1:]...)
		})
	}
}

func TestS3LosesNoAnsweredWrite(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	p, client := c.localS3(t)
	contents := func(n int64) []byte { return bytes.Repeat(fmt.Append(nil, n), 1<<(n%8*3)/2) }
	var begun atomic.Int64
	var answered sync.Map
	var wg sync.WaitGroup
	const writes = 60
	must(t, client.Put("vault", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"))
	var versions sync.Map
	wg.Go(func() {
		for n := 0; ; n++ {
			h, err := client.Do(io.Discard, http.MethodPut, "vault/k", fmt.Append(nil, n))
			if err != nil {
				return
			}
			versions.Store(h.Get("X-Amz-Version-Id"), fmt.Sprint(n))
		}
	})
	for range 4 {
		wg.Go(func() {
			for n := begun.Add(1); client.Put(fmt.Sprint("box/", n), contents(n)) == nil; n = begun.Add(1) {
				if answered.Store(n, true); n == writes {
					for _, victim := range append(c.all(), p) {
						victim.signal(syscall.SIGKILL)
					}
				}
			}
			p.signal(syscall.SIGKILL) // an early failure ends the other writers
		})
	}
	wg.Wait()
	if _, reached := answered.Load(int64(writes)); !reached {
		t.Fatalf("a write has failed before the kill: %s", lastLines(p.log, 10))
	}
	for _, victim := range append(c.all(), p) {
		victim.kill()
	}
	must(t, cmp.Or(c.startAll(), c.waitHealthy(healthyTimeout)))
	serveS3(t, p)
	client = clientOfS3(p)
	for id, want := range versions.Range {
		if got, err := client.Get(fmt.Sprint("vault/k?versionId=", id)); string(got) != want {
			t.Errorf("version %s has %q, %v", want, got, err)
		}
	}
	for n := range begun.Load() + 1 {
		got, err := client.Get(fmt.Sprint("box/", n))
		if _, promised := answered.Load(n); err == nil && !bytes.Equal(got, contents(n)) || err != nil && (promised || !strings.Contains(err.Error(), "NoSuchKey")) {
			t.Errorf("object %d: %d bytes, %v", n, len(got), err)
		}
	}
}

func TestS3ObjectIsPurgedByItsKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	must(t, cmp.Or(client.Put("box/a//b", []byte("secret")), client.Put("box/a/b", []byte("stays"))))
	c.says(t, 0, "old", "snapshot", "create", "old")
	c.says(t, 1, "no bucket", "purge", "--yes", "s3://none/a//b")
	c.says(t, 2, "s3://BUCKET/KEY", "purge", "--yes", "s3://box")
	c.says(t, 0, "purged", "purge", "--yes", "s3://box/a//b")
	if text, err := client.Get("box--old?prefix=a/"); err != nil || bytes.Contains(text, []byte("a//b")) || !bytes.Contains(text, []byte("<Key>a/b<")) {
		t.Errorf("the snapshot has %s, %v", text, err)
	}
}

func TestS3ShowsEverywhere(t *testing.T) {
	t.Parallel()
	c, watcher := newWatchedCluster(t, options{masters: 1})
	_, client := c.localS3(t, "--"+watcher.mount, "--host=gateway")
	repeat(t, func() error { return client.Put("box/busy", []byte("x")) })
	watcher.fills(t, func(b health.Dashboard) bool { return b.ID == "dfs-s3" })
	c.says(t, 0, client.URL, "clients", "list")
	for _, args := range [][]string{{"top", "--by=user", "--for=2s"}, {"trace", "gateway", "--for=3s"}} {
		must(t, eventually(2*time.Minute, args[0], func() error {
			if out, _ := c.admin(t, args...); !strings.Contains(out, "root (key test)") {
				return errors.New(out)
			}
			return nil
		}))
	}
	load := c.browser(t, c.addrs[0])
	must(t, eventually(2*time.Minute, "the page", func() error {
		if page := load(); !strings.Contains(page, s3ID) || !strings.Contains(page, client.URL) || strings.Contains(page, s3Secret) {
			return errors.New(page)
		}
		return nil
	}))
}

func TestS3MemoryWithManyTransfers(t *testing.T) {
	t.Parallel()
	transfers := 40 // of 16 MiB each: together more than the gateway may take
	if *full {
		transfers = 256
	}
	c := newCluster(t, options{masters: 1})
	c.says(t, 0, "", "policy", "set", "--root", "/", "copies=1")
	p, client := c.localS3(t)
	for _, step := range []struct {
		method string
		body   []byte
	}{{http.MethodPut, bytes.Repeat([]byte("data"), 4<<20)}, {http.MethodGet, nil}} {
		errs := make([]error, transfers)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { _, errs[i] = client.Do(io.Discard, step.method, fmt.Sprint("box/", i), step.body) })
		}
		wg.Wait()
		must(t, cmp.Or(errs...))
	}
	var peak int
	_, err := fmt.Sscanf(command(t, "/", "grep", "VmHWM", fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid)), "VmHWM: %d", &peak)
	if t.Logf("the gateway has taken %d MiB", peak>>10); err != nil || peak>>10 >= 512 {
		t.Errorf("want less than 512 MiB: %v", err)
	}
}

func TestS3ServeReplacesItsMountAfterACrash(t *testing.T) {
	t.Parallel()
	addrs, err := loopback.Free(2)
	must(t, cmp.Or(err, buildS3()))
	dir, point := t.TempDir(), t.TempDir()
	defer func() { must(t, unix.Unmount(point, unix.MNT_DETACH)) }()
	for _, addr := range addrs {
		cmd := exec.Command(filepath.Join(binaries, "dfs"), "serve", "--dir", dir, "--listen", addr, "--mount", point)
		cmd.Env, cmd.Stderr = []string{"HOME=" + dir, "MINIO_ROOT_USER=" + s3ID, "MINIO_ROOT_PASSWORD=" + s3Secret, "DFS_BUCKETS=box"}, t.Output()
		must(t, cmd.Start())
		err := eventually(3*time.Minute, "the mount and the port", func() error {
			return cmp.Or(unix.Statfs(point+"/box", &unix.Statfs_t{}), s3client.New("http://"+addr, s3ID, s3Secret).Put("box/k", nil))
		})
		_, _ = cmd.Process.Kill(), cmd.Wait()
		must(t, err)
	}
}

// Its master can still write to the files that it has open. So it would acknowledge what the next start does not have.
func TestS3ServeEndsWhenItsFolderIsRemoved(t *testing.T) {
	t.Parallel()
	must(t, buildS3())
	stuck := t.TempDir() // has a gateway that never answers, so the start does not end
	command(t, "/", "cp", filepath.Join(binaries, "dfs"), stuck)
	must(t, os.WriteFile(filepath.Join(stuck, "dfs-s3"), []byte("#!/bin/sh\necho starting >&2\nexec sleep 600\n"), 0o755))
	for _, c := range []struct{ name, programs, sign string }{{"while it starts", stuck, "starting"}, {"while it serves", binaries, "dfs is up"}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			addrs, err := loopback.Free(1)
			must(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			dir := t.TempDir()
			cmd := exec.CommandContext(ctx, filepath.Join(c.programs, "dfs"), "serve", "--dir", dir, "--listen", addrs[0])
			cmd.Env = []string{"HOME=" + dir, "MINIO_ROOT_USER=" + s3ID, "MINIO_ROOT_PASSWORD=" + s3Secret}
			out, err := cmd.StdoutPipe()
			must(t, err)
			cmd.Stderr = cmd.Stdout
			must(t, cmd.Start())
			log := ""
			for lines := bufio.NewScanner(out); lines.Scan(); log += lines.Text() + "\n" {
				if strings.HasPrefix(lines.Text(), c.sign) {
					must(t, eventually(10*time.Second, "the removal", func() error { return os.RemoveAll(dir) }))
				}
			}
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(log, "no master is left: master-1: the data in") {
				t.Errorf("want exit code 1 and the reason: %v\n%s", err, log)
			}
		})
	}
}

func TestS3ServeKeepsAllInOneFolder(t *testing.T) {
	t.Parallel()
	addrs, err := loopback.Free(2)
	must(t, cmp.Or(err, buildS3()))
	dir, program := t.TempDir(), filepath.Join(binaries, "dfs")
	ready := func() error { return exec.Command(program, "serve", "--ready", "--listen", addrs[0]).Run() }
	start := func(secret string, more ...string) (c *s3client.Client, kill func()) {
		cmd := exec.Command(program, "serve", "--dir", dir, "--listen", addrs[0])
		cmd.Env, cmd.Stderr = []string{"HOME=" + dir, "MINIO_ROOT_USER=" + s3ID, "MINIO_ROOT_PASSWORD=" + secret, "DFS_BUCKETS=one:download,two", "DFS_BROWSER_LISTEN=" + addrs[1]}, t.Output()
		cmd.Env = append(cmd.Env, more...)
		must(t, cmd.Start())
		kill = sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		t.Cleanup(kill)
		must(t, eventually(3*time.Minute, "the port", ready))
		return s3client.New("http://"+addrs[0], s3ID, secret), kill
	}
	first, kill := start("it's a secret")
	must(t, first.Put("one//avatars/1", []byte("text")))
	_, err = first.Do(io.Discard, http.MethodOptions, "two/k", nil, "Origin", "http://page.test", "Access-Control-Request-Method", "PUT")
	must(t, err)
	if text, err := s3client.New("http://"+addrs[1], "", "").Get(""); !strings.Contains(string(text), "<title>Buckets") {
		t.Errorf("want the page for buckets: %.100s, %v", text, err)
	}
	nobody := s3client.New(first.URL, "", "")
	if _, err := nobody.Get("one/avatars/1"); err != nil || nobody.Put("one/k", nil) == nil {
		t.Errorf("want a bucket that all can only read: %v", err)
	}
	admin := func(verb string) string {
		return command(t, dir, "sh", "-c", "$0 --masters $(cat masters) "+verb+" || true", program)
	}
	if text := admin("status"); strings.Contains(text, "copies=3") || !strings.Contains(text, "copies=1") {
		t.Error(text)
	}
	refusal(t, "a second start", "another dfs uses", "dfs", "serve", "--dir", dir, "--listen", addrs[0])
	if kill(); ready() == nil {
		t.Error("the health check passes without a server")
	}
	_, kill = start("it's a secret")
	if text := admin("clients list"); strings.Count(text, "http://") != 1 { // else the start has waited for the leases of the old one
		t.Errorf("want only the new gateway: %s", text)
	}
	kill()
	second, kill := start(s3Secret)
	if text, err := second.Get("one/avatars/1"); string(text) != "text" || first.Put("two/k", nil) == nil {
		t.Errorf("after a restart with a new secret: %q, %v", text, err)
	}
	command(t, dir, "sh", "-ec", `export DFS_MASTERS=$(cat masters); $0 s3 key policy dev addonly; $0 s3 key policy dev | grep ReplaceObject`, program)
	kill()
	_, kill = start("the policy stays", "DFS_REGION=eu-central-1")
	if text := admin("s3 key add other --user 0 --path /"); !strings.Contains(text, "AWS_REGION=eu-central-1") {
		t.Errorf("want the region of the gateway: %s", text)
	}
	// This is what a start leaves that dies while it replaces the key.
	command(t, dir, "sh", "-ec", `export DFS_MASTERS=$(cat masters); $0 s3 key policy dev >s3.policy; $0 s3 key remove dev`, program)
	kill()
	third, kill := start("also after a crash")
	if must(t, third.Put("two/k", nil)); third.Put("two/k", nil) == nil {
		t.Error("a key that may only add has replaced an object")
	}
	admin("meta backup saved")
	kill()
	command(t, dir, "sh", "-ec", `rm -r master-1; timeout 60 $0 serve --dir . 2>&1 | grep 'lacks its metadata'; $0 meta restore saved --dir master-1 --name master-1`, program)
	restored, _ := start("also after a crash")
	if text, err := restored.Get("one/avatars/1"); string(text) != "text" {
		t.Errorf("after a restore without the CA: %q, %v", text, err)
	}
}

func TestS3AndAMountShareABucket(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	box := c.mount(t).dir + "/box"
	_, err := client.Do(io.Discard, http.MethodPost, "box/k?uploads", nil)
	must(t, err)
	command(t, box, "sh", "-exc", `test "$(ls -A)" = .s3-uploads; touch .s3-own`)
	c.says(t, 1, "s3-own: its name is reserved", "s3", "bucket", "omitted", box)

	must(t, client.Put("box?versioning", []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")))
	var versions []string
	for i := range 5 {
		key := fmt.Sprint("box/d/", i)
		h, err := client.Do(io.Discard, http.MethodPut, key, bytes.Repeat([]byte("kept"), 4096))
		must(t, err)
		versions = append(versions, key+"?versionId="+h.Get("X-Amz-Version-Id"))
	}
	command(t, box, "sh", "-exc", `echo >>d/0; echo >d/1; fallocate -p -l 8192 d/2; sed -i s/k/x/ d/3; mv d e; echo young >e/5; rm -r e`)
	for _, target := range versions {
		if text, err := client.Get(target); bytes.Count(text, []byte("kept")) != 4096 || len(text) != 4*4096 {
			t.Errorf("%s has %d bytes, %v", target, len(text), err)
		}
	}
	if text, err := client.Get("box?versions&prefix=e/5"); !bytes.Contains(text, []byte("<Size>6<")) || !bytes.Contains(text, []byte("<DeleteMarker>")) {
		t.Errorf("a removed file has left %s, %v", text, err)
	}
}

func TestUploadsStopNoTarAndNoRemoval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	dir := c.mount(t).dir
	must(t, shellAs(0, dir, "chown 1001 . box; echo >box/f"))
	_, err := client.Do(io.Discard, http.MethodPost, "box/k?uploads", nil)
	must(t, err)
	c.do(t, "snapshot", "create", "s")
	for _, user := range []uint32{1001, 1002} {
		must(t, shellAs(0, dir, "ls -A box | grep s3-uploads; cp -a box copy; rm -r copy"))
		must(t, shellAs(user, dir, `for d in box .dfs-snapshots/s/box; do tar c $d >/dev/zero; du $d; test "$(ls -A $d)" = f; done`))
	}
	must(t, shellAs(0, dir, "chown -R 1001 box")) // as if the upload were the owner's
	must(t, shellAs(1001, dir, "tar c box >/dev/zero; rm -r box"))
}
