package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"dfs"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/test/s3client"
)

// shows compares the texts of some elements of an answer.
func shows(t *testing.T, c *s3client.Client, target, elements, want string) {
	t.Helper()
	text, err := c.Get(target)
	var got []string
	for _, m := range regexp.MustCompile("<(?:"+elements+")>([^<]+)").FindAllSubmatch(text, -1) {
		got = append(got, string(m[1]))
	}
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("%s shows %q, %v; want %q", target, got, err, want)
	}
}

func (s *site) attr(name string) *dfs.Attr {
	s.t.Helper()
	info, err := s.tree.Stat(name)
	must(s.t, err)
	return info.Sys().(*dfs.Attr)
}

func (s *site) takeSnapshot(name string) (number uint64) {
	nonce := uint64(time.Now().UnixNano()) // a slow call is repeated
	must(s.t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		_, err := a.CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: name, Nonce: nonce})
		all, listErr := a.Snapshots(ctx, &adminpb.SnapshotsRequest{})
		for _, x := range all.GetSnapshots() {
			number = max(number, x.Number)
		}
		return cmp.Or(err, listErr)
	}))
	return number
}

func (s *site) restore(path string, snapshot uint64) error {
	return s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		stream, err := a.Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Path: []byte(path)}, From: snapshot})
		for err == nil {
			if _, err = stream.Recv(); err == io.EOF {
				return nil
			}
		}
		return err
	})
}

func (s *site) limit(kind adminpb.Quota_Kind, number uint64, bytes int64) {
	s.setQuota(&adminpb.SetQuotaRequest{Kind: kind, Number: number, BytesMax: &bytes})
}

func (s *site) setQuota(req *adminpb.SetQuotaRequest) {
	s.cluster.Eventually("the quota", func() error {
		return s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
			reply, err := a.SetQuota(ctx, req)
			if err == nil && !reply.Ready {
				err = errors.New("the leader counts")
			}
			return err
		})
	})
}

// treeJob clones a source to a name, or without one removes that name. It returns when the name is there afterwards.
func (s *site) treeJob(source, name string) error {
	req := &adminpb.TreeJobRequest{Kind: adminpb.TreeJobRequest_CLONE, Nonce: uint64(time.Now().UnixNano()), Source: []byte(source), Folder: []byte(path.Dir("/" + name)), Name: []byte(path.Base(name))}
	if source == "" {
		req.Kind = adminpb.TreeJobRequest_REMOVE
	}
	err := s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		reply, err := a.StartTreeJob(ctx, req)
		if reply.GetErrno() != 0 {
			return fmt.Errorf("%s: %w", reply.Refusal, dfs.Errno(reply.Errno))
		}
		return err
	})
	if err == nil {
		s.cluster.Eventually("the job", func() error { return errOf(s.tree.Stat(name)) })
	}
	return err
}

func TestRemovedBucketKeepsSnapshotsAndQuota(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	ann, eve := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann"), s.key(&metapb.AccessKey{Id: "eve"}, 1001, "ann")
	must(t, ann.Put("own", nil), ann.Put("own/d/f", text))
	s.takeSnapshot("Day_1")
	must(t, remove(ann, "own/d/f"), remove(ann, "own"))
	for range 2 {
		has(t, ann, "own--day-1/d/f", text)
		refused(t, errOf(eve.Get("own--day-1/d/f")), "NoSuchBucket")
		must(t, ann.Put("own", nil))
	}
	shows(t, ann, "?prefix=own--", "Name", "own--day-1")
	shows(t, ann, "", "Name", "own")

	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("ann/own").Ino), 4096)
	must(t, remove(ann, "own"), ann.Put("own", nil))
	refused(t, ann.Put("own/k", make([]byte, 8192)), "QuotaExceeded")
}

func TestDeleteMakesNoKeyAndTakesNoWorkingFolder(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.tree.MkdirAll("box/t/1/2", 0o755), s.tree.WriteFile("box/t/1/2/f", nil, 0o644), s.tree.MkdirAll("box/t/e/e", 0o755),
		s.root.Put("box/spool/1", nil), s.tree.WriteFile("box/spool/2", nil, 0o644))
	const all = "spool/1 spool/2 t/1/2/f t/e/e/"
	shows(t, s.root, "box", "Key", all)
	for key := range strings.FieldsSeq(all) {
		must(t, remove(s.root, "box/"+key))
	}
	shows(t, s.root, "box", "Key", "")
	shows(t, s.root, "box?delimiter=/", "Key|Prefix", "")
	must(t, s.tree.WriteFile("box/spool/3", nil, 0o644), s.tree.WriteFile("box/t/1/2/g", nil, 0o644))
	shows(t, s.root, "box?delimiter=/", "Key|Prefix", "spool/ t/")
	must(t, remove(s.root, "box/spool/3"), remove(s.root, "box/t/1/2/g"), remove(s.root, "box"))
}

func TestCachesLearnOfARestore(t *testing.T) {
	t.Parallel()
	s, good, then := newSite(t, Config{}), []byte("good"), time.Now().Add(-time.Hour).UTC()
	must(t, s.root.Put("box/f", good, "Cache-Control", "max-age=5"), s.tree.Chtimes("box/f", then, then))
	snapshot := s.takeSnapshot("s")
	must(t, s.root.Put("box/f", []byte("bad")))
	h, err := s.root.Do(io.Discard, http.MethodHead, "box/f", nil)
	must(t, err, s.restore("box", snapshot))
	has(t, s.root, "box/f", good, "If-Modified-Since", h.Get("Last-Modified"))
	h, err = s.root.Do(io.Discard, http.MethodGet, "box/f", nil, "If-Modified-Since", then.Format(http.TimeFormat))
	if refused(t, err, "304"); h.Get("Cache-Control") != "max-age=5" {
		t.Errorf("the 304 has %v", h)
	}
}

func TestWriteTakesNoRightAway(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann, bob := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann"), s.key(&metapb.AccessKey{Id: "bob"}, 1001, ".")
	must(t, s.tree.Chmod("box", 0o777))
	for _, x := range []struct {
		by    *s3client.Client
		mode  os.FileMode
		owner uint32
	}{{s.root, 0o600, 1000}, {bob, 0o775, 1000}, {bob, 0o640, 1001}} {
		key := fmt.Sprintf("%o", x.mode)
		name := "box/" + key
		must(t, s.tree.WriteFile(name, nil, 0), s.tree.Chown(name, 1000, 1001), s.tree.Chmod(name, x.mode), complete(x.by, key, begin(t, x.by, key), "part"))
		for uid, want := range map[uint32]bool{1000: true, 1002: x.mode&0o020 != 0} {
			if err := s.tree.As(dfs.Cred{UID: uid, GID: uid - 1}).WriteFile(name, nil, 0); err == nil != want || s.attr(name).UID != x.owner {
				t.Errorf("%s belongs to %d, and user %d writes: %v", name, s.attr(name).UID, uid, err)
			}
		}
	}
	must(t, ann.Put("own", nil), s.root.Put("own/d/f", nil), ann.Put("own/d/f", nil), ann.Put("own/d/g", nil), remove(ann, "own/d/f"))
	s.limit(adminpb.Quota_USER, 1000, 4096)
	for _, size := range []int{8192, 2 << 20} {
		refused(t, bob.Put("box/775", make([]byte, size)), "QuotaExceeded")
	}
}

func TestOwnerEndsAllUploadsAndClonesSkipThem(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	bob := s.key(&metapb.AccessKey{Id: "bob"}, 1001, ".")
	must(t, s.tree.Chmod("box", 0o777))
	his, own := begin(t, bob, "a"), begin(t, s.root, "b")
	must(t, s.treeJob("/box", "copy"))
	refused(t, errOf(s.tree.Stat("copy/"+object.UploadsName)), "no such")
	shows(t, s.root, "box?uploads", "Key", "a b")
	shows(t, bob, "box?uploads", "Key", "a")
	refused(t, remove(bob, "box/b?uploadId="+own), "NoSuchUpload")
	must(t, remove(s.root, "box/a?uploadId="+his))
	shows(t, s.root, "box?uploads", "Key", "b")
}

func TestKeysAndBucketsFollowTheirFolders(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	must(t, ann.Put("own", nil), ann.Put("own/k", text), s.tree.Rename("ann", "anna"), s.tree.MkdirAll("ann/own", 0o777))
	has(t, ann, "own/k", text)
	must(t, s.tree.Rename("anna", "anne"), ann.Put("new", nil), errOf(s.tree.Stat("anne/new")), s.tree.Rename("anne/own", "taken"))
	refused(t, errOf(ann.Get("own/k")), "AccessDenied")
	has(t, s.root, "own/k", text)
	shows(t, ann, "", "Name", "new")
	must(t, s.tree.Remove("anne/new"), s.tree.Mkdir("anne/new", 0o755), s.tree.WriteFile("anne/new/k", text, 0o644))
	has(t, ann, "new/k", text)

	must(t, s.root.Put("box/a/home/k", nil))
	s.key(&metapb.AccessKey{Id: "inner"}, 0, "box/a/home")
	must(t, s.tree.Rename("box/a", "box/b"), remove(s.root, "box/b/home/k"), errOf(s.tree.Stat("box/b/home")))
	must(t, s.root.Put("own?versioning", versioningOf("Enabled")), s.tree.Rename("taken", "box/taken"))
	refused(t, s.root.Put("box?versioning", versioningOf("Enabled")), "InvalidBucketState")
}

func TestRequestsThatMinIOServes(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	nobody := s3client.New(s.root.URL, "", "")
	must(t, s.root.Put("box/k", text), s.root.Put("box?policy", policyWith(rule("Allow", "*", "s3:*Object", ""))))
	for _, region := range []string{"main", "auto"} {
		c, in := s3.New(sdk(s.root).Options(), func(o *s3.Options) { o.Region = region }), &s3.GetObjectInput{Bucket: box, Key: new("k")}
		signed, err := s3.NewPresignClient(c).PresignGetObject(t.Context(), in)
		must(t, err)
		reply, err := nobody.HTTP.Get(signed.URL)
		must(t, err)
		if _, err = c.HeadBucket(t.Context(), &s3.HeadBucketInput{Bucket: box}); reply.Body.Close() != nil || err != nil || reply.StatusCode != http.StatusOK {
			t.Errorf("in the region %s: %v, %s", region, err, reply.Status)
		}
	}
	for _, topic := range strings.Fields("lifecycle encryption replication website") {
		refused(t, errOf(s.root.Get("box?"+topic)), "404")
	}
	for topic, want := range map[string]string{"notification": "", "logging": "", "accelerate": "", "requestPayment": "BucketOwner"} {
		shows(t, s.root, "box?"+topic, `\w+`, want)
	}
	for _, path := range strings.Fields("healthz minio/health/live minio/health/cluster") {
		has(t, nobody, path, nil)
	}
	has(t, nobody, "box/k?response-content-disposition=attachment", text)
	has(t, nobody, "box/k?session=1", text)
	has(t, nobody, "box/k?response-content-type=application/pdf", text)
	for _, kind := range []string{"text/html", "image/svg%2Bxml", "text/plain,text/html", "text/plain%3Ba=b,text/html"} {
		refused(t, errOf(nobody.Get("box/k?response-content-type="+kind)), "400")
	}

	req, err := s.root.Request(http.MethodPut, "box/proxied", text, "Expect", "100-continue")
	must(t, err)
	req.Header.Del("Expect")
	reply, err := s.root.HTTP.Do(req)
	must(t, err)
	must(t, reply.Body.Close())
	has(t, s.root, "box/proxied", text)

	var data, body []byte
	for _, size := range []int{1400, 1400, 1, 7000, 20000, 8191, 1, 5, 5} {
		piece := randomBytes(size)
		data, body = append(data, piece...), fmt.Appendf(body, "%x\r\n%s\r\n", size, piece)
	}
	sum := sha256.Sum256(data)
	body = fmt.Appendf(body, "0\r\nx-amz-checksum-sha256:%s\r\n\r\n", base64.StdEncoding.EncodeToString(sum[:]))
	must(t, errOf(nobody.Do(io.Discard, http.MethodPost, "box/large?uploads", nil)), s.root.Put("box/stream", body,
		"X-Amz-Content-Sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "X-Amz-Trailer", "x-amz-checksum-sha256", "X-Amz-Decoded-Content-Length", fmt.Sprint(len(data))))
	has(t, s.root, "box/stream", data)
}
