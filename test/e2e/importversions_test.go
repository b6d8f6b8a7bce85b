package e2e

import (
	"io"
	"net/http"
	"regexp"
	"slices"
	"testing"

	"dfs/test/s3client"
)

func TestImportIntoABucketWithVersions(t *testing.T) {
	h := newHistory(t)
	must(t, buildMirror())
	gateway, client := h.localS3(t)
	must(t, client.Put("from", nil))
	must(t, client.Put("box?versioning", []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")))
	endpoint := regexp.MustCompile(`serving S3" url=(\S+)`).FindStringSubmatch(lastLines(gateway.log, 1000))[1]
	env := "unset AWS_SESSION_TOKEN AWS_CA_BUNDLE; export DFS_MANIFEST=" + t.TempDir() + " AWS_ACCESS_KEY_ID=" + s3ID + " AWS_SECRET_ACCESS_KEY=" + s3Secret + " DFS_ENDPOINT=" + endpoint + "; "
	versionsOf := func(key string) (targets []string) { // the newest first
		list, err := client.Get("box?versions=")
		must(t, err)
		for _, found := range regexp.MustCompile("<Key>"+key+"</Key>.*?<VersionId>(.*?)<").FindAllSubmatch(list, -1) {
			targets = append(targets, "box/"+key+"?versionId="+string(found[1]))
		}
		return targets
	}

	for _, key := range []string{"a", "c/x", "c", "k"} {
		must(t, client.Put("from/"+key, []byte("x"), "X-Amz-Meta-Rev", "1"))
	}
	h.run(0, env+"chmod 755 box; dfs import s3://from box")
	versionsOf("a") // an id that S3 has shown outlives a rename
	must(t, client.Put("from/a/b", nil))
	must(t, client.Put("from/k", []byte("x"), "X-Amz-Meta-Rev", "2"))
	must(t, client.Put("from/a?tagging", []byte("<Tagging><TagSet><Tag><Key>c</Key><Value>secret</Value></Tag></TagSet></Tagging>")))
	_, err := client.Do(io.Discard, http.MethodDelete, "from/c/x", nil)
	must(t, err)
	h.run(0, env+"for run in 1 2; do dfs import s3://from box --delete -y; done")
	for key, want := range map[string]string{"a": "1", "c": "1", "k": "21"} {
		got := ""
		for _, version := range versionsOf(key) {
			header, err := client.Do(io.Discard, http.MethodHead, version, nil)
			must(t, err)
			got += header.Get("X-Amz-Meta-Rev")
		}
		if got != want {
			t.Errorf("the versions of %s have the revisions %q, want %q", key, got, want)
		}
	}

	h.run(0, env+`mkdir pay; for f in f h1 open; do echo x >pay/$f; done; ln pay/h1 pay/h2; dfs import pay box/pay; ln box/pay/h1 box/own
		chmod 600 pay/f pay/h1; for i in 1 2 3 4 5 6 7 8; do ln pay/f pay/f$i; done; dfs import pay box/pay; test $(stat -c %a box/own) = 644
		echo $AWS_SECRET_ACCESS_KEY | dfs s3 key import bob bobs-key --user 7 --path box`)
	for _, key := range []string{"pay/f", "pay/h1", "pay/h2", "pay/open"} {
		open, all := false, versionsOf(key)
		for _, version := range all {
			_, err := s3client.New(endpoint, "bobs-key", s3Secret).Get(version)
			open = open || err == nil
		}
		if len(all) == 0 || open != (key == "pay/open") {
			t.Errorf("another user can read one of the %d versions of %s: %v", len(all), key, open)
		}
	}

	h.run(0, env+`mkdir -p swap/e box/swap; echo only >box/swap/e; echo 7 >box/swap/f; echo 8 >swap/f; chown 7:7 box/swap/f; chown 8:8 swap/f
		exec 3<box/swap/f; dfs import swap box/swap --delete -y; test $(stat -Lc %u:%a /dev/fd/3) = 7:644`)
	if !slices.ContainsFunc(versionsOf("swap/e"), func(version string) bool { data, _ := client.Get(version); return string(data) == "only\n" }) {
		t.Error("a file whose name a folder has taken has no version")
	}

	h.run(0, env+`mkdir -p again/d1 again/d2; cd again; touch d1/f d2/f f1 f2; dfs import . ../box/again
		mv d1 d2 ..; rm f1 f2; for d in d1 d2 f1 f2; do mkdir -p $d/sub; echo new >$d/sub/new; done; echo x >other; cd ..
		for flag in --dry-run --yes; do dfs import again box/again --delete $flag >said 2>&1 && exit 1; cat said
			test $(grep -c '^not kept: box/again/[df][12]: .*away' said) = 4; test $(grep -c '^not kept' said) = 4; done
		grep 'verified 1 file' said; rm -r box/again/[df][12]; dfs import again box/again --delete --yes; diff -r again box/again`)

	h.run(0, env+"mkdir many; echo x >many/0; for i in $(seq 40); do ln many/0 many/$i; done; "+failsWith("dfs import many box/many", "this one is a copy")+
		"diff -r many box/many; ls -i box/many >before; "+failsWith("dfs import many box/many", "this one is a copy")+"ls -i box/many | cmp - before")
}
