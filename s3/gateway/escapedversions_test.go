package gateway

import (
	"strings"
	"testing"

	"dfs"
	"dfs/object"
)

// withObjectAside returns a bucket with versions, whose only object "a" has an escaped name.
func withObjectAside(t *testing.T) *site {
	s := newSite(t, Config{})
	must(t, s.root.Put("box/a/x", nil), s.root.Put("box/a", []byte("put")), remove(s.root, "box/a/x"), s.root.Put("box?versioning", versioningOf("Enabled")))
	return s
}

func TestEditOfAReplacedObjectBecomesAVersion(t *testing.T) {
	t.Parallel()
	for want, end := range map[string]func(*site) error{
		"new file out cut put": func(s *site) error { return s.root.Put("box/a", []byte("new")) },
		"- file out cut put":   func(s *site) error { return remove(s.root, "box/a") },
		"file out cut put":     func(s *site) error { return s.tree.Remove("box/.s3-f-a") },
		"cut out put":          func(s *site) error { return remove(s.root, "box/a?versionId="+versionsIn(t, s.root, "")[0].VersionId) },
	} {
		s := withObjectAside(t)
		must(t, s.edit("box/.s3-f-a", "c"), s.tree.Sync(), s.tree.WriteFile("box/a", []byte("file"), 0o644), s.edit("box/.s3-f-a", "o"), end(s))
		s.history("", want)
		s.check()
	}
}

func TestTwoNamesOfOneKeyAreOneVersion(t *testing.T) {
	t.Parallel()
	s := withObjectAside(t)
	must(t, errOf(s.cluster.Client().Link(t.Context(), dfs.Cred{}, s.attr("box/.s3-f-a").Ino, s.attr("box").Ino, "a")), s.edit("box/a", "c"))
	s.history("", "cut put put")
	must(t, s.tree.Remove("box/.s3-f-a"))
	s.history("", "cut put put")
	s.check()
}

func TestSaveByRenameKeepsALongKey(t *testing.T) {
	t.Parallel()
	s, key := newSite(t, Config{}), strings.Repeat("k", 300)
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("box/"+key, []byte("old")))
	must(t, s.tree.WriteFile("box/tmp", []byte("new"), 0o644), s.tree.Rename("box/tmp", "box/"+object.Name(key)))
	s.history("", "new old")
	s.check()
}

func TestRenameToANameThatIsNoKeyKeepsAVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.WriteFile("box/k", []byte("old"), 0o644), s.tree.Rename("box/k", "box/.s3-x"))
	s.history("", "- old")
}
