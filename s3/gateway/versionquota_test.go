package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"testing"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/adminpb"
)

func (s *site) uses(folder, figure, want string) {
	s.t.Helper()
	if got, err := s.cluster.Client().GetXattr(s.t.Context(), dfs.Cred{}, s.attr(folder).Ino, "dfs.quota.used_"+figure); string(got) != want {
		s.t.Errorf("%s uses %s %s, %v; want %s", folder, got, figure, err, want)
	}
}

func TestEachWayToAddVersionsEndsAtAQuota(t *testing.T) {
	t.Parallel()
	s, ctx, root := newSite(t, Config{}), t.Context(), dfs.Cred{}
	c := s.cluster.Client()
	write := func(name string, flag int) error {
		f, err := s.tree.OpenFile(name, os.O_WRONLY|flag, 0)
		if err != nil {
			return err
		}
		return cmp.Or(errOf(f.Write([]byte("y"))), f.Sync(), f.Close())
	}
	must(t, s.root.Put("vault", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"))
	for name, way := range map[string]struct {
		files string // at the end, with a limit of 4
		step  func(dir string) error
	}{
		"marker":   {"4", func(d string) error { return remove(s.root, d+"/none") }},
		"truncate": {"4", func(d string) error { return write(d+"/k", os.O_TRUNC) }},
		"rename":   {"4", func(d string) error { return cmp.Or(s.tree.Rename(d+"/k", d+"/l"), s.tree.Rename(d+"/l", d+"/k")) }},
		"copy": {"4", func(d string) error {
			return s.root.Put(d+"/k", nil, "X-Amz-Copy-Source", d+"/k", "X-Amz-Metadata-Directive", "REPLACE")
		}},
		"link": {"5", func(d string) error {
			return cmp.Or(write(d+"/k", 0), errOf(c.Link(ctx, root, s.attr(d+"/k").Ino, s.attr(d).Ino, "l")), remove(s.root, d+"/l"))
		}},
		"digest": {"5", func(d string) error {
			err, a := write(d+"/k", os.O_APPEND), s.attr(d+"/k")
			return cmp.Or(err, c.SetXattr(ctx, root, a.Ino, object.DigestXattr, []byte((&object.Digest{ETag: object.EmptyETag}).For(a)), 0))
		}},
		"lock": {"5", func(d string) error {
			return cmp.Or(s.root.Put(d+"/k?legal-hold", []byte("<LegalHold><Status>ON</Status></LegalHold>")), c.SetXattr(ctx, root, s.attr(d+"/k").Ino, "user.s3.meta", nil, 0))
		}},
	} {
		dir := "vault/" + name
		must(t, s.root.Put(dir+"/k", []byte("x")))
		s.setQuota(&adminpb.SetQuotaRequest{Kind: adminpb.Quota_FOLDER, Number: uint64(s.attr(dir).Ino), FilesMax: new(int64(4))})
		var err error
		for i := 0; i < 6 && err == nil; i++ {
			err = way.step(dir)
		}
		refused(t, fmt.Errorf("%s: %w", name, err), "uota")
		s.uses(dir, "files", way.files)
	}
	must(t, remove(s.root, "vault/marker/k"), s.tree.Remove("vault/truncate/k"), s.root.Put("vault/k", nil)) // deletions still work

	for range 3 { // no quota could refuse these
		must(t, errOf(c.Link(ctx, root, s.attr("vault/k").Ino, dfs.RootIno, "a")), s.tree.Rename("a", "b"), s.tree.Remove("b"))
	}
	shows(t, s.root, "vault?versions&prefix=k", "Key", "k")
	s.check()
}

func TestNewQuotaCountsOldVersionsAndMarkers(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.Mkdir("box/d", 0o755), s.root.Put("box/k", []byte("1")), s.root.Put("box/d/e/k", []byte("22")))
	must(t, remove(s.root, "box/k"))
	marker := versionFrom(t, s.root, http.MethodDelete, "box/d/e/k", "")
	for _, folder := range []string{"box/d", "box"} {
		s.limit(adminpb.Quota_FOLDER, uint64(s.attr(folder).Ino), 100)
	}
	s.uses("box/d", "bytes", "2")
	s.uses("box", "bytes", "3")
	s.uses("box", "files", "6")
	must(t, remove(s.root, "box/d/e/k?versionId="+marker))
	has(t, s.root, "box/d/e/k", []byte("22"))
	s.check()
}

func TestPartsGoWithTheCommandThatCompletesThem(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t, Config{}), t.Context()
	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("box").Ino), 4)
	u := object.Upload{User: object.UploadsOf(0), ID: begin(t, s.root, "k")}
	entry, err := s.store.Named(ctx, "box")
	must(t, err)
	part, err := s.allUploads(entry).Find(ctx, u.Parts()+"00001", false)
	must(t, err)
	target := objects.Target{Key: "k", Size: 4, Joins: true, Part: part.Attr.Ino, Xattrs: withXattr(nil, object.UploadXattr, u.ID)}
	must(t, errOf(s.asRoot(entry).Join(ctx, target, object.Digest{ETag: "x"}, objects.Source{Ino: part.Attr.Ino, Written: part.Attr.Written, Len: 4})))
	s.uses("box", "bytes", "4") // although the gateway dies here
	has(t, s.root, "box/k", []byte("part"))
	s.check()
}

func TestRestoreCountsTheVersionsThatItAdds(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("box").Ino), 25)
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/k", []byte("0123456789")))
	snapshot := s.takeSnapshot("s")
	must(t, s.root.Put("box/k", []byte("9876543210")))
	refused(t, s.restore("box", snapshot), "Nothing was changed")
	s.uses("box", "bytes", "20")
}

func TestNewQuotaCountsTheVersionsOfADeletedSubvolume(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.Mkdir("box/d", 0o755))
	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("box/d").Ino), 100)
	must(t, s.root.Put("box/d/k", []byte("22")), s.tree.Remove("box/d/k"), s.tree.Remove("box/d"))
	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("box").Ino), 100)
	s.uses("box", "bytes", "2")
	s.check()
}
