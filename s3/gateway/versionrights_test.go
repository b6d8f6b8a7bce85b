package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"slices"
	"testing"

	"dfs/client/objects"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
)

func TestVersionsOutliveTheirFoldersWithTheSameUsers(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann, eve := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "."), s.key(&metapb.AccessKey{Id: "eve"}, 1001, ".")
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.Chmod("box", 0o777))
	put := func(name string) string {
		return name + "?versionId=" + versionFrom(t, ann, http.MethodPut, name, "secret")
	}

	removed, moved := put("box/p/s/k"), put("box/q/k") // their folders are closed only afterwards
	must(t, s.tree.Remove("box/p/s/k"), s.tree.Remove("box/p/s"), s.tree.Chmod("box/p", 0o700), s.tree.Remove("box/p"))
	must(t, s.tree.Remove("box/q/k"), s.tree.Chmod("box/q", 0o700), s.tree.Rename("box/q", "q"))
	refused(t, errOf(eve.Get(removed)), "NoSuchVersion")
	refused(t, errOf(eve.Get(moved)), "NoSuchVersion")
	shows(t, eve, "box?versions", "Key", "")
	shows(t, ann, "box?versions&prefix=p", "IsLatest", "true false") // root has made the marker

	private := put("box/k")
	must(t, s.tree.Chmod("box/k", 0o600), remove(ann, "box/k"))
	for name, from := range map[string]string{"box/k": private, "box/p/s/k": removed} {
		must(t, ann.Put(name, nil, "X-Amz-Copy-Source", from))
		refused(t, errOf(eve.Get(name)), "AccessDenied")
	}
	must(t, s.root.Put("box/k", nil, "X-Amz-Copy-Source", private))
	has(t, ann, "box/k", []byte("secret"))

	only := put("box/ann/k")
	must(t, remove(ann, "box/ann/k"))
	refused(t, remove(eve, only), "AccessDenied")
	s.check()
	for _, v := range versionsIn(t, ann, "") {
		must(t, remove(ann, "box/"+v.Key+"?versionId="+v.VersionId))
	}
	must(t, remove(s.root, "box"))
}

func TestMountsGetAroundNoRuleOfVersions(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.root.Put("empty", nil, "X-Amz-Bucket-Object-Lock-Enabled", "true"))
	if refused(t, s.tree.Remove("empty"), "busy"); remove(s.root, "empty") != nil || errOf(s.tree.Stat("empty")) == nil {
		t.Error("the folder has not gone with its bucket")
	}

	must(t, s.root.Put("box/k", []byte("old")))
	f, err := s.tree.OpenFile("box/k", os.O_WRONLY, 0)
	must(t, err, errOf(f.Write([]byte("unsent"))))
	shows(t, s.root, "box?versions", "Size", "6 3")

	must(t, f.Close(), s.tree.Mkdir("top", 0o755), s.tree.WriteFile("top/f", nil, 0o644))
	snapshot := s.takeSnapshot("s")
	must(t, s.tree.Remove("top/f"), s.tree.Rename("box", "top/box"))
	refused(t, s.restore("top", snapshot), "bucket with versions")
	must(t, errOf(s.tree.Stat("top/f")), errOf(s.tree.Stat("top/box/k")), s.tree.Rename("top/box", "box"))

	s.limit(adminpb.Quota_FOLDER, uint64(s.attr("box").Ino), 10_000)
	must(t, s.root.Put("box/a", make([]byte, 6000)))
	refused(t, cmp.Or(s.tree.Rename("box/a", "box/b"), s.tree.Rename("box/b", "box/a")), "quota")
}

func TestRulesDeleteNoMoreThanTheirKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	c := s.key(&metapb.AccessKey{Id: "some", Policy: []byte(`{"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/own/*"]}]}`)}, 0, ".")
	refused(t, c.Put("box?lifecycle", rulesOf(afterOneDay)), "AccessDenied")
	refused(t, c.Put("box?lifecycle", rulesOf(atOnce)), "AccessDenied")
	must(t, c.Put("box?lifecycle", rulesOf("<Prefix>own/</Prefix>"+afterOneDay)))
	c = s.key(&metapb.AccessKey{Id: "most", Policy: []byte(`{"Statement": {"Effect": "Allow", "Action": "s3:*", "NotResource": "arn:aws:s3:::box/kept/*"}}`)}, 0, ".")
	refused(t, c.Put("box?lifecycle", rulesOf(afterOneDay)), "AccessDenied")
}

func TestVersionsLeadAroundNoPolicy(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	allowing := func(id, actions string) *metapb.AccessKey {
		return &metapb.AccessKey{Id: id, Policy: []byte(`{"Statement": {"Effect": "Allow", "Resource": "*", ` + actions + `}}`)}
	}
	lists, most := s.key(allowing("lists", `"Action": "s3:ListBucket"`), 0, "."), s.key(allowing("most", `"NotAction": "s3:GetBucketObjectLockConfiguration"`), 0, ".")
	refused(t, errOf(most.Get("box?object-lock&versionId=1")), "AccessDenied")
	must(t, errOf(lists.Get("box?versions")), s.root.Put("box?policy", []byte(`{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"}}`)))
	refused(t, errOf(most.Get("box?versions")), "AccessDenied")
}

func TestRulesReachHiddenVersionsUntilTheyAreRemoved(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	ann := s.key(&metapb.AccessKey{Id: "ann"}, 1000, "ann")
	must(t, ann.Put("own", nil), ann.Put("own?versioning", versioningOf("Enabled")), s.tree.Mkdir("ann/own/p", 0o700), s.root.Put("own/p/k", nil), s.tree.Remove("ann/own/p/k"), s.tree.Remove("ann/own/p"))
	shows(t, ann, "own?versions", "Key", "")
	must(t, ann.Put("own?lifecycle", rulesOf(afterOneDay+"<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>")), s.sweepLater(), s.sweepLater())
	shows(t, s.root, "own?versions", "Key", "")

	entry, err := s.store.Named(t.Context(), "own")
	must(t, err, ann.Put("own/k", nil), remove(ann, "own?lifecycle"))
	refused(t, s.asRoot(entry).ByRules(entry).Remove(t.Context(), objects.Removal{Key: "k"})[0], object.Unmet.Error())
}

func TestSuspensionLetsNobodyElseDestroyAVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.tree.Chmod("box", 0o777), s.root.Put("box/a", []byte("a")), s.root.Put("box/b", []byte("b")), s.root.Put("box?versioning", versioningOf("Enabled")))
	must(t, remove(s.root, "box/a"), remove(s.root, "box/b"), s.root.Put("box?versioning", versioningOf("Suspended")))
	must(t, s.key(&metapb.AccessKey{Id: "adds", Policy: policy.Builtin("addonly")}, 0, ".").Put("box/a", []byte("added")), s.key(&metapb.AccessKey{Id: "eve"}, 1001, ".").Put("box/b", []byte("eve")))
	s.history("", "added - a eve - b")
	s.check()
}

func TestVersionComesBackWithItsUsers(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.Chown("box", 1000, 1000))
	rights := func() (text string) {
		for _, name := range []string{"box/d", "box/d/e", "box/d/e/k"} {
			a := s.attr(name)
			text += fmt.Sprintf("%o %d:%d ", a.Mode, a.UID, a.GID)
		}
		return text
	}
	for _, umask := range []uint32{0o002, 0o007, 0o077} {
		bob := s.key(&metapb.AccessKey{Id: fmt.Sprint("bob", umask), Actor: &metapb.Actor{Umask: umask}}, 1000, ".")
		id, want := versionFrom(t, bob, http.MethodPut, "box/d/e/k", "text"), rights()
		marker := versionFrom(t, bob, http.MethodDelete, "box/d/e/k", "")
		shows(t, s.root, "box?delimiter=/", "Key|Prefix", "")
		if must(t, remove(s.root, "box/d/e/k?versionId="+marker)); rights() != want {
			t.Errorf("without the marker: %s, want %s", rights(), want)
		}
		if must(t, bob.Put("box/d/e/l", nil), remove(bob, "box/d/e/k"), s.root.Put("box/d/e/k", nil, "X-Amz-Copy-Source", "box/d/e/k?versionId="+id)); rights() != want {
			t.Errorf("the copy: %s, want %s", rights(), want)
		}
		must(t, remove(bob, "box/d/e/k"), remove(bob, "box/d/e/l"))
		for _, v := range slices.Backward(versionsIn(t, s.root, "")) {
			must(t, remove(s.root, "box/"+v.Key+"?versionId="+v.VersionId))
		}
		refused(t, errOf(s.tree.Stat("box/d")), "no such")
	}
	s.check()
}

func TestEmptiedFolderGoesOnGuardingItsVersions(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	team, eve := s.key(&metapb.AccessKey{Id: "team", Actor: &metapb.Actor{Umask: 0o007}}, 0, "."), s.key(&metapb.AccessKey{Id: "eve"}, 1001, ".")
	must(t, s.tree.Chmod("box", 0o770), s.root.Put("box/open/k", nil), s.root.Put("box?versioning", versioningOf("Enabled")))
	must(t, team.Put("box/closed/k", nil), remove(team, "box/closed/k"), s.tree.Chmod("box", 0o777))
	shows(t, eve, "box?versions", "Key", "open/k")

	marker := versionFrom(t, s.root, http.MethodDelete, "box/open/k", "")
	refused(t, eve.Put("box/open/mine", nil), "AccessDenied")
	must(t, s.tree.Remove("box/open"))
	must(t, s.tree.Remove("box/closed"), s.root.Put("box/closed/new", nil), s.root.Put("box/closed/new", nil))
	shows(t, eve, "box?versions", "Key", "closed/new closed/new open/k open/k")
	must(t, s.root.Put("box?versioning", versioningOf("Suspended")), eve.Put("box/open/mine", nil))
	refused(t, remove(eve, "box/open/k?versionId="+marker), "AccessDenied")
}

func TestKeyThatMayUploadMayTagItsUpload(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	const allow, deny = `{"Effect": "Allow", "Resource": "*", "Action": "s3:PutObject"}`, `{"Effect": "Deny", "Resource": "*", "Action": "s3:PutObjectTagging"}`
	puts := s.key(&metapb.AccessKey{Id: "puts", Policy: []byte(`{"Statement": ` + allow + `}`)}, 0, ".")
	denied := s.key(&metapb.AccessKey{Id: "denied", Policy: []byte(`{"Statement": [` + allow + "," + deny + `]}`)}, 0, ".")
	must(t, puts.Put("box/k", nil, "X-Amz-Tagging", "a=b"))
	refused(t, puts.Put("box/k?tagging", []byte("<Tagging><TagSet></TagSet></Tagging>")), "AccessDenied")
	refused(t, denied.Put("box/k", nil, "X-Amz-Tagging", "a=b"), "AccessDenied")

	const only = `{"Effect": "Allow", "Resource": "*", "Action": "s3:PutObjectTagging", "Condition": {"StringEquals": {"s3:RequestObjectTag/a": "b"}}}`
	limited := s.key(&metapb.AccessKey{Id: "limited", Policy: []byte(`{"Statement": [` + allow + "," + only + `]}`)}, 0, ".")
	must(t, limited.Put("box/k", nil, "X-Amz-Tagging", "a=b"))
	refused(t, limited.Put("box/k", nil, "X-Amz-Tagging", "a=c"), "AccessDenied")
}

func TestKeyLendsGuestsNoGroupThatItLacks(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	member := s.key(&metapb.AccessKey{Id: "member", Actor: &metapb.Actor{Cred: &metapb.Cred{Groups: []uint32{3000}}}}, 1000, "home")
	plain := s.key(&metapb.AccessKey{Id: "plain"}, 1000, "home")
	reads := func(effect string) []byte {
		return []byte(`{"Statement": {"Effect": "` + effect + `", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::own/*"}}`)
	}
	must(t, member.Put("own", nil, "X-Amz-Object-Ownership", "ObjectWriter"), member.Put("own?policy", reads("Allow")), plain.Put("own?policy", reads("Deny")))
	refused(t, plain.Put("own?policy", reads("Allow")), "group 3000")
	refused(t, plain.Put("own?acl", nil, "X-Amz-Acl", "public-read-write"), "group 3000")
}

func TestRulesLendNoGroupAndSpareNoVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	member := s.key(&metapb.AccessKey{Id: "member", Actor: &metapb.Actor{Cred: &metapb.Cred{Groups: []uint32{3000}}}}, 1000, "home")
	must(t, member.Put("own", nil), member.Put("own?lifecycle", rulesOf(afterOneDay)))
	refused(t, s.key(&metapb.AccessKey{Id: "plain"}, 1000, "home").Put("own?lifecycle", rulesOf(afterOneDay)), "group 3000")

	must(t, s.tree.Mkdir("home/adopted", 0o755), s.tree.Chown("home/adopted", 1000, 7), s.key(&metapb.AccessKey{Id: "admin"}, 0, "home").Put("adopted", nil))
	must(t, member.Put("adopted?lifecycle", rulesOf(afterOneDay))) // no key has the group of this folder

	most := s.key(&metapb.AccessKey{Id: "most", Policy: []byte(`{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": {"StringNotEquals": {"s3:versionid": "null"}}}}`)}, 0, ".")
	must(t, most.Put("box?lifecycle", rulesOf(afterOneDay)))
	refused(t, most.Put("box?lifecycle", rulesOf("<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>")), "AccessDenied")
}

func TestKeyThatMayAbortNoUploadSetsNoRuleThatDoes(t *testing.T) {
	t.Parallel()
	c := newSite(t, Config{}).key(&metapb.AccessKey{Id: "key", Policy: []byte(`{"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
		{"Effect": "Deny", "Action": "s3:AbortMultipartUpload", "Resource": "*"}]}`)}, 0, ".")
	must(t, c.Put("box?lifecycle", rulesOf(afterOneDay)))
	refused(t, c.Put("box?lifecycle", rulesOf("<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>")), "AccessDenied")
}
