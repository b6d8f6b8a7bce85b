package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"dfs"
	"dfs/meta"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

func TestFilesFromBeforeAnEnablingStay(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Suspended")), s.tree.Mkdir("box/d", 0o755))
	for _, name := range []string{"box/d/k", "box/mode", "box/renamed"} {
		must(t, s.tree.WriteFile(name, []byte("1"), 0o644), s.tree.Sync())
	}
	shown := versionFrom(t, s.root, http.MethodHead, "box/d/k", "")
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.edit("box/d/k", "2"), s.edit("box/d/k", "3"),
		s.tree.Chmod("box/mode", 0o600), s.tree.Sync(), s.edit("box/mode", "2"), s.tree.Rename("box/renamed", "out"))
	has(t, s.root, "box/d/k?versionId="+shown, []byte("1"))
	s.history("d/k", "3 1")
	s.history("mode", "2 1")
	s.history("renamed", "- 1")
	s.check()
}

func TestRefusedVersioningChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	enable := func(bucket string) error { return s.root.Put(bucket+"?versioning", versioningOf("Enabled")) }
	must(t, s.root.Put("inner", nil), enable("inner"), s.root.Put("inner/k", nil), s.root.Put("box/d/0", []byte("1")))
	entry, err := s.store.Named(t.Context(), "inner")
	must(t, err, s.store.PutBucket(t.Context(), &metapb.PutBucketRequest{Bucket: entry, Remove: true}), s.tree.Rename("inner", "box/d/inner"))
	refused(t, enable("box"), "removed bucket")
	must(t, s.tree.Rename("box/d/inner", "inner"))

	mount, file, dir := s.cluster.Client(), s.attr("box/d/0").Ino, s.attr("box/d").Ino
	for i := range 20 {
		must(t, errOf(mount.Link(t.Context(), dfs.Cred{}, file, dir, fmt.Sprint(i+1))))
	}
	refused(t, enable("box"), "hard links")
	must(t, s.tree.Rename("box/d", "box/e"))
	must(t, s.admin(func(ctx context.Context, a adminpb.AdminClient) error {
		return errOf(a.StartTreeJob(ctx, &adminpb.TreeJobRequest{Kind: adminpb.TreeJobRequest_CLONE, Nonce: 1, Source: []byte("/box/e"), Folder: []byte("/inner"), Name: []byte("clone")}))
	}))
	s.cluster.Eventually("the failure of the clone", func() error {
		return errOf(s.cluster.Master(s.cluster.Leader()).Inspect(func(v meta.View) error {
			if j, err := v.TreeJob(1); j == nil || j.State != meta.JobFailed || !strings.Contains(j.Error, "hard links") {
				return fmt.Errorf("%+v, %v", j, err)
			}
			return nil
		}))
	})

	for i := range 20 { // the file has had no room to note its last name
		must(t, s.tree.Remove(fmt.Sprint("box/e/", i)))
	}
	must(t, enable("box"), s.edit("box/e/20", "2"))
	s.history("e/20", "2 1")
	s.check()
}

func TestDeletionsDuringAListingRepeatNoVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	for kept, want := range []string{"", "4 4", "4 3 4 3"} {
		prefix, seen := fmt.Sprint(kept), map[string]int{}
		for i, status := range strings.Fields("Enabled Suspended Enabled Enabled") {
			text := fmt.Append(nil, i+1)
			must(t, s.root.Put("box?versioning", versioningOf(status)), s.root.Put("box/"+prefix+"a", text), s.root.Put("box/"+prefix+"b", text))
		}
		for pages := s3.NewListObjectVersionsPaginator(sdk(s.root), &s3.ListObjectVersionsInput{Bucket: box, Prefix: &prefix, MaxKeys: new(int32(kept + 1))}); pages.HasMorePages(); {
			page, err := pages.NextPage(t.Context())
			must(t, err)
			for _, v := range page.Versions {
				if seen[*v.Key]++; seen[*v.Key] > kept {
					must(t, remove(s.root, "box/"+*v.Key+"?versionId="+*v.VersionId))
				}
			}
		}
		s.history(prefix, want)
	}
	refused(t, errOf(s.root.Get("box?versions&key-marker=2a&version-id-marker=null")), "InvalidArgument")
	shows(t, s.root, "box?versions&key-marker=2b&version-id-marker="+versionFrom(t, s.root, http.MethodHead, "box/2b", ""), "IsLatest", "false")
}

func TestRulesReportClosedFolders(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, ".")
	must(t, s.tree.Chmod(".", 0o777), ann.Put("own", nil), ann.Put("own/x", nil), s.tree.Mkdir("own/p", 0o700), s.tree.WriteFile("own/p/f", nil, 0o644), s.tree.Sync())
	refused(t, cmp.Or(ann.Put("own?lifecycle", rulesOf(afterOneDay)), s.sweepLater()), `"p/`)
	must(t, errOf(s.tree.Stat("own/p/f")))
	refused(t, errOf(ann.Get("own/x")), "NoSuchKey")
}

func TestForcedDeletionOfOneObject(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	force := func(target string) error {
		return errOf(s.root.Do(io.Discard, http.MethodDelete, target, nil, "X-Minio-Force-Delete", "true"))
	}
	must(t, s.root.Put("box/d/k", nil), s.root.Put("box/d/k2", nil), force("box/d/k"), force("box/none"))
	refused(t, force("box/d"), "NotImplemented")
	refused(t, force("box/d/"), "NotImplemented")
	shows(t, s.root, "box", "Key", "d/k2")
}
