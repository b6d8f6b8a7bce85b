package gateway

import (
	"strings"
	"testing"

	"dfs"
	"dfs/object"
	"dfs/proto/metapb"
)

func TestRuleByTagSkipsDataThatWasNeverTagged(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("edited")
	const tag = "<Tag><Key>t</Key><Value>1</Value></Tag>"
	must(t, s.tree.WriteFile("box/k", text, 0o644))
	mount := s.cluster.Client()
	for name, value := range map[string]string{object.DigestXattr: "3 1.000000000 abc", object.XattrPrefix + tagsXattr: "t=1"} {
		must(t, mount.SetXattr(t.Context(), dfs.Cred{}, s.attr("box/k").Ino, name, []byte(value), 0))
	}
	must(t, s.root.Put("box?lifecycle", rulesOf("<Filter>"+tag+"</Filter>"+afterOneDay)), s.sweepLater())
	has(t, s.root, "box/k", text)
	tags := []byte("<Tagging><TagSet>" + tag + "</TagSet></Tagging>")
	must(t, s.root.Put("box/k?tagging", tags), s.edit("box/k", "x"), s.sweepLater(), errOf(s.root.Get("box/k")))
	copied := s.attr("box/k")
	digest := object.Digest{ETag: strings.Repeat("a", 32)}.For(copied)
	must(t, mount.SetXattr(t.Context(), dfs.Cred{}, copied.Ino, object.DigestXattr, []byte(digest), 0), s.sweepLater(), errOf(s.root.Get("box/k")))
	must(t, s.root.Put("box/k?tagging", tags), s.sweepLater())
	refused(t, errOf(s.root.Get("box/k")), "NoSuchKey")
}

func TestMarkersAreNoVersionsToKeep(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/k", []byte("1")), s.root.Put("box/k", []byte("2")))
	must(t, s.tree.Remove("box/k"), remove(s.root, "box/k"), remove(s.root, "box/k"), s.root.Put("box/k", []byte("3")))
	must(t, s.root.Put("box?lifecycle", rulesOf("<NoncurrentVersionExpiration><NewerNoncurrentVersions>1</NewerNoncurrentVersions></NoncurrentVersionExpiration>")), s.sweepLater())
	s.history("", "3 - 2")
}

func TestHardLinksExpireTogether(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.WriteFile("box/a", []byte("text"), 0o644))
	for _, name := range []string{"b", "c"} {
		must(t, errOf(s.cluster.Client().Link(t.Context(), dfs.Cred{}, s.attr("box/a").Ino, s.attr("box").Ino, name)))
	}
	must(t, s.root.Put("box?lifecycle", rulesOf(afterOneDay)), s.sweepLater())
	shows(t, s.root, "box", "Key", "")
}

func TestHardLinksAddNoVersionsToOtherKeys(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	link := func(name string) error {
		return errOf(s.cluster.Client().Link(t.Context(), dfs.Cred{}, s.attr("box/a").Ino, s.attr("box").Ino, name))
	}
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/a", []byte("1")))
	id := versionsIn(t, s.root, "")[0].VersionId
	must(t, link("b"), link("c"), s.tree.Rename("box/c", "box/d"))
	s.history("", "1 1 - 1 1")
	must(t, s.edit("box/d", "2"))
	s.history("", "2 1 2 1 - 1 2 1")
	has(t, s.root, "box/a?versionId="+id, []byte("1"))
	must(t, s.tree.Remove("box/b"), link("b"))
	if list := versionsIn(t, s.root, "prefix=b"); list[0].VersionId == list[2].VersionId {
		t.Errorf("a key has an id twice: %v", list)
	}
	s.check()
}

func TestNestedBucketDeletesNoVersionNull(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	inner := s.key(&metapb.AccessKey{Id: "inner"}, 0, "box")
	must(t, inner.Put("sub", nil), inner.Put("sub/k", []byte("1")), s.root.Put("box?versioning", versioningOf("Enabled")))
	refused(t, remove(inner, "sub/k?versionId=null"), "has no versions")
	must(t, remove(inner, "sub/k"))
	s.history("sub/k", "- 1")
}
