package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"google.golang.org/grpc"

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

func TestTransitionsReportClosedFolders(t *testing.T) {
	t.Parallel()
	s, data := newSite(t, Config{}), make([]byte, 128<<10)
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, ".")
	must(t, s.tree.Chmod(".", 0o777), s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		return errOf(adminpb.NewClassesClient(conn).SetStorageClass(ctx, &adminpb.StorageClass{Name: "STANDARD_IA", Policy: "ec=2+1"}))
	}))
	for name, filter := range map[string]string{"all": "", "tagged": "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>"} {
		must(t, ann.Put(name, nil), ann.Put(name+"/a", data), s.tree.Mkdir(name+"/p", 0o700), s.root.Put(name+"/p/"+name, data),
			ann.Put(name+"?lifecycle", rulesOf(filter+"<Transition><Days>0</Days><StorageClass>STANDARD_IA</StorageClass></Transition>")))
	}
	err := s.sweepLater()
	refused(t, err, `"p/all"`)
	refused(t, err, `"p/tagged"`)
}

func TestNewAttributesCostNoVersion(t *testing.T) {
	t.Parallel()
	for before, after := range map[string]string{"Suspended": "Enabled", "Enabled": "Suspended"} {
		s, now := newSite(t, Config{}), time.Now().Add(time.Minute)
		must(t, s.root.Put("box?versioning", versioningOf(before)))
		for _, name := range []string{"box/touched", "box/appended", "box/removed"} {
			must(t, s.tree.WriteFile(name, []byte("1"), 0o644))
		}
		unsent, err := s.tree.OpenFile("box/unsent", os.O_WRONLY|os.O_CREATE, 0o644)
		must(t, err, errOf(unsent.Write([]byte("1"))), s.root.Put("box?versioning", versioningOf(after)), s.edit("box/unsent", "2"), unsent.Close())
		must(t, s.tree.Chtimes("box/touched", now, now), s.tree.Chmod("box/appended", 0o600), s.tree.Chmod("box/removed", 0o600), s.tree.Sync())
		f, err := s.tree.OpenFile("box/appended", os.O_WRONLY|os.O_APPEND, 0)
		must(t, err, errOf(f.Write([]byte("2"))), f.Close(), s.edit("box/touched", "2"), s.tree.Remove("box/removed"))
		for key, want := range map[string]string{"touched": "2 1", "appended": "12 1", "removed": "- 1", "unsent": "2 1"} {
			s.history(key, want)
		}
	}
}

func TestNewFilesThatLoseTheirKeyKeepAVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.WriteFile("box/moved", []byte("1"), 0o644), s.tree.Rename("box/moved", "out"), s.edit("out", "2"))
	s.history("moved", "- 1")

	must(t, s.tree.WriteFile("box/k", []byte("1"), 0o644))
	mount, file := s.cluster.Client(), s.attr("box/k").Ino
	must(t, errOf(mount.Link(t.Context(), dfs.Cred{}, file, dfs.RootIno, "link")), s.tree.Remove("box/k"), s.tree.Rename("link", "box/k"))
	if all := versionsIn(t, s.root, "prefix=k"); len(all) != 3 || all[0].VersionId == all[2].VersionId {
		t.Errorf("want three ids: %v", all)
	}
	s.check()
}

func TestHiddenVersionsKeepTheirBucket(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, ".")
	must(t, s.tree.Chmod(".", 0o777), ann.Put("own", nil), ann.Put("own?versioning", versioningOf("Enabled")), s.tree.Mkdir("own/p", 0o700), s.root.Put("own/p/k", nil), remove(s.root, "own/p/k"))
	refused(t, remove(ann, "own"), "BucketNotEmpty")
}

func TestRestoreOpensNoVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	eve := s.key(&metapb.AccessKey{Id: "eve"}, 1000, ".")
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/d/k", []byte("open")), s.tree.Mkdir("top", 0o755), s.tree.Rename("box", "top/box"), s.tree.Sync())
	snapshot := s.takeSnapshot("s")
	must(t, s.tree.Chmod("top/box/d", 0o700), s.tree.Chmod("top", 0o700), remove(s.root, "box/d/k"), s.restore("top", snapshot))
	for _, closed := range []string{"top/box/d", "top/box", "top"} {
		has(t, eve, "box/d/k", []byte("open"))
		must(t, s.tree.Chmod(closed, 0o700))
		secret := "box/d/new?versionId=" + versionFrom(t, s.root, http.MethodPut, "box/d/new", "secret")
		err := s.restore("top", snapshot)
		refused(t, errOf(eve.Get(secret)), "AccessDenied")
		refused(t, err, "/top/box/d/new")
		must(t, remove(s.root, secret), s.restore("top", snapshot))
	}
}

func TestRestoreOfHardLinksAddsNoKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/a", []byte("1")))
	must(t, errOf(s.cluster.Client().Link(t.Context(), dfs.Cred{}, s.attr("box/a").Ino, s.attr("box").Ino, "b")), s.root.Put("box?versioning", versioningOf("Enabled")))
	snapshot := s.takeSnapshot("s")
	must(t, s.edit("box/a", "2"), s.restore("box", snapshot))
	s.history("", "1 2 1 1 2 1")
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

func TestShownIDLastsWhileSuspended(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Suspended")))
	for i, change := range []func(string) error{
		s.tree.Remove,
		func(name string) error { return s.root.Put(name, nil) },
		func(name string) error { return remove(s.root, name) },
		func(name string) error { return s.edit(name, "2") },
		func(name string) error { return s.tree.Rename(name, name+"x") },
	} {
		name, unseen := fmt.Sprint("box/", i), fmt.Sprint("box/unseen", i)
		must(t, s.tree.WriteFile(name, []byte("1"), 0o644), s.tree.WriteFile(unseen, []byte("1"), 0o644))
		id := versionFrom(t, s.root, http.MethodHead, name, "")
		must(t, change(name), change(unseen))
		has(t, s.root, name+"?versionId="+id, []byte("1"))
	}
	shows(t, s.root, "box?versions&prefix=unseen", "IsLatest", "true true true true")
	s.check()
}

func TestVersioningEndsWithItsBucket(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("own", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"))
	for i := range 18 { // enough for an order index
		dir := fmt.Sprint("own/d/", i)
		must(t, s.tree.MkdirAll(dir, 0o755), s.tree.WriteFile(dir+"/k", nil, 0o644))
		must(t, remove(s.root, dir+"/k?versionId="+versionFrom(t, s.root, http.MethodHead, dir+"/k", "")), errOf(s.root.Get("own?prefix=d/")))
	}
	s.takeSnapshot("s")
	must(t, remove(s.root, "own"), s.root.Put("own", nil), s.root.Put("own/d/1/k", nil))
	shows(t, s.root, "own?versioning", "Status", "")
	must(t, s.tree.Rename("own/d", "own/e"))
	shows(t, s.root, "own", "Key", "e/1/k")
	s.check()
	must(t, s.root.Put("own?versioning", versioningOf("Enabled")), s.tree.Remove("own/e/1/k"))
	shows(t, s.root, "own?versions&prefix=e/1/k", "IsLatest", "true false")
	s.check()
}

func TestHiddenVersionIsNotReportedAsDeleted(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	must(t, ann.Put("own", nil), ann.Put("own?versioning", versioningOf("Enabled")), s.tree.Mkdir("ann/own/p", 0o770))
	version := "own/p/k?versionId=" + versionFrom(t, s.root, http.MethodPut, "own/p/k", "1")
	must(t, s.tree.Remove("ann/own/p/k"), s.tree.Remove("ann/own/p"))
	refused(t, remove(ann, version), "AccessDenied")
	refused(t, remove(ann, "own"), "private folders")
	must(t, remove(s.root, version), remove(ann, version))
}

func TestRulesLeaveTheEmptyFoldersOfMounts(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.tree.Mkdir("box/spool", 0o755), s.tree.Sync(), s.root.Put("box/marker/", nil))
	must(t, s.root.Put("box?lifecycle", rulesOf(afterOneDay)), s.sweepLater())
	shows(t, s.root, "box", "Key", "spool/")
}
