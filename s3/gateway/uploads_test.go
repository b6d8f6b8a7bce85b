package gateway

import (
	"bytes"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/test/s3client"
)

// begin makes an upload with one part, and returns its id.
func begin(t *testing.T, c *s3client.Client, key string) string {
	up, err := sdk(c).CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box, Key: &key})
	must(t, err)
	must(t, c.Put("box/"+key+"?partNumber=1&uploadId="+*up.UploadId, []byte("part")))
	return *up.UploadId
}

// complete sends a document that counts as large.
func complete(c *s3client.Client, key, id, part string) error {
	return completeWith(c, key, id, 1, part)
}

func completeWith(c *s3client.Client, key, id string, number int, part string) error {
	list := fmt.Appendf(nil, "<CompleteMultipartUpload>%*s<Part><PartNumber>%d</PartNumber><ETag>%x</ETag></Part></CompleteMultipartUpload>", documentSmall, "", number, md5.Sum([]byte(part)))
	return errOf(c.Do(io.Discard, http.MethodPost, "box/"+key+"?uploadId="+id, list))
}

func TestUploadEndsOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	for i := range 8 {
		key := fmt.Sprint(i)
		id, aborted := begin(t, s.root, key), make(chan error)
		go func() { aborted <- remove(s.root, "box/"+key+"?uploadId="+id) }()
		completion, abort := complete(s.root, key, id, "part"), <-aborted
		if _, err := s.root.Get("box/" + key); completion == nil == (abort == nil) || completion == nil != (err == nil) {
			t.Errorf("the completion: %v\nthe abort: %v\nthe object: %v", completion, abort, err)
		}
	}
	id := begin(t, s.root, "k")
	refused(t, complete(s.root, "k", id, "other"), "InvalidPart")
	must(t, remove(s.root, "box/k?uploadId="+id))
}

func TestOneListOfPartsWins(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	for i := range 8 {
		key := fmt.Sprint(i)
		id, other := begin(t, s.root, key), make(chan error)
		must(t, s.root.Put("box/"+key+"?partNumber=2&uploadId="+id, []byte("second")))
		go func() { other <- completeWith(s.root, key, id, 2, "second") }()
		first, second := complete(s.root, key, id, "part"), <-other
		if text, err := s.root.Get("box/" + key); err != nil || first == nil != (string(text) == "part") || second == nil != (string(text) == "second") {
			t.Errorf("the completions: %v and %v\nthe object: %q, %v", first, second, text, err)
		}
	}
}

func TestRefusedPartSpoilsNoCompletion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	for i := range 16 {
		key := fmt.Sprint(i)
		id, replaced := begin(t, s.root, key), make(chan error)
		time.AfterFunc(time.Duration(i)*time.Millisecond/2, func() { replaced <- s.root.Put("box/"+key+"?partNumber=1&uploadId="+id, []byte("new")) })
		if completion, part := complete(s.root, key, id, "part"), <-replaced; completion == nil == (part == nil) {
			t.Errorf("the completion: %v\nthe part: %v", completion, part)
		}
	}
}

func TestNextRequestEndsTheWorkOfADeadGateway(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	uploads := s.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: []byte("/")}, Path: []byte("/box"), Uploads: true})
	u := object.Upload{User: object.UploadsOf(0), Key: "k", ID: begin(t, s.root, "k")}
	refused(t, remove(s.root, "box/other?uploadId="+u.ID), "NoSuchUpload")
	repeat := func() { must(t, complete(s.root, "k", u.ID, "part")) }
	abort := func() { refused(t, remove(s.root, "box/k?uploadId="+u.ID), "NoSuchUpload") }
	must(t, s.expireAll())
	repeat()
	for _, left := range [][]string{{u.Parts() + "00001", u.Record()}, {u.Parts() + "00001"}} {
		for _, next := range []func(){repeat, abort, func() { must(t, s.expireAll()) }} {
			for _, key := range left {
				must(t, errOf(uploads.Join(t.Context(), objects.Target{Key: key}, object.Digest{ETag: "claim"})))
			}
			next()
			if page, err := uploads.List(t.Context(), objects.Query{Limit: 10}); err != nil || len(page.Keys) > 0 {
				t.Errorf("of %q, there are still %v: %v", left, page, err)
			}
			has(t, s.root, "box/k", []byte("part"))
		}
	}
	u.ID = begin(t, s.root, "k")
	must(t, uploads.Remove(t.Context(), objects.Removal{Key: u.Record()})...)
	abort()
	if page, err := uploads.List(t.Context(), objects.Query{Limit: 10}); err != nil || len(page.Keys) > 0 {
		t.Errorf("a repeated abort has left %v: %v", page, err)
	}
}

func TestUploadsAreClosedToTheBucketsOwner(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.tree.Chown("box", 1, 1), s.tree.Mkdir("box/bobs", 0o700), s.tree.Chown("box/bobs", 2, 2))
	ann, bob, mount := s.key(&metapb.AccessKey{Id: "ann"}, 1, "."), s.key(&metapb.AccessKey{Id: "bob"}, 2, "."), s.tree.As(dfs.Cred{UID: 1, GID: 1})
	begin(t, ann, "k")
	id := begin(t, bob, "bobs/secret")
	refused(t, errOf(mount.ReadDir("box/.s3-uploads/2")), "denied")
	const at = "box/.s3-uploads/"
	must(t, mount.Rename(at+"2", at+"x"), mount.Rename(at+"1", at+"2"), mount.Rename(at+"x", at+"1"))
	if text, err := ann.Get("box?uploads"); err != nil || bytes.Contains(text, []byte("secret")) {
		t.Errorf("%s, %v", text, err)
	}
	refused(t, errOf(ann.Get("box/bobs/secret?uploadId="+id)), "AccessDenied")
	refused(t, errOf(bob.Do(io.Discard, http.MethodPost, "box/bobs/next?uploads", nil)), "409")
}

func TestPurgeTakesThePartsToo(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ids := map[string]string{}
	for _, key := range []string{"d/secret", "first", "d/secret2", "moved"} {
		ids[key] = begin(t, s.root, key)
	}
	snapshot := func(name string) error {
		return s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
			return errOf(a.CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: name, Nonce: uint64(len(name))}))
		})
	}
	must(t, snapshot("mid"), complete(s.root, "first", ids["first"], "part"), s.tree.Mkdir("box/d", 0o755), s.tree.Rename("box/first", "box/d/secret"), s.tree.Sync(), snapshot("later"))
	// No snapshot has this file, and its path leads through no bucket.
	must(t, complete(s.root, "moved", ids["moved"], "part"), s.tree.Rename("box/moved", "outside"), s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/outside")}}))
	}))
	must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/box/d/secret")}}))
	}))
	for key, id := range ids {
		if text, err := s.root.Get("box--mid/" + key + "?uploadId=" + id); err != nil || bytes.Contains(text, []byte("<Part>")) != (key == "d/secret2") {
			t.Errorf("the parts of %s: %s, %v", key, text, err)
		}
	}
	must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/box/d")}, Recursive: true}))
	}))
	if text, err := s.root.Get("box--mid/d/secret2?uploadId=" + ids["d/secret2"]); err != nil || bytes.Contains(text, []byte("<Part>")) {
		t.Errorf("the parts below a purged folder: %s, %v", text, err)
	}
}

func TestPurgeFindsKeysThatAreNoPaths(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	long := strings.Repeat("k", 300)
	keys, ids := []string{"a", "a//b", "/lead", "d/", ".trash/x", long + "/" + long}, map[string]string{}
	must(t, s.root.Put("box/a/b", []byte("stays")))
	for _, key := range keys {
		must(t, s.root.Put("box/"+key, []byte("secret")))
		if !object.IsFolder(key) {
			ids[key] = begin(t, s.root, key)
		}
	}
	must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.CreateSnapshot(ctx, &adminpb.CreateSnapshotRequest{Name: "old", Nonce: 1}))
	}))
	for _, key := range keys {
		has(t, s.root, "box--old/"+key, []byte("secret"))
		must(t, remove(s.root, "box/"+key), s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
			return errOf(a.Purge(ctx, &adminpb.PurgeRequest{Target: &adminpb.Target{Path: []byte("/box/" + object.Path(key))}}))
		}))
		refused(t, errOf(s.root.Get("box--old/"+key)), "NoSuchKey")
	}
	for key, id := range ids {
		if text, err := s.root.Get("box--old/" + key + "?uploadId=" + id); err != nil || bytes.Contains(text, []byte("<Part>")) {
			t.Errorf("the parts of %.20s: %s, %v", key, text, err)
		}
	}
	has(t, s.root, "box--old/a/b", []byte("stays"))
}
