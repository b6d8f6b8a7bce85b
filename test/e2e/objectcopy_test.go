package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestBackupProgramsKeepObjects(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	long := strings.Repeat("l", 300)
	objects := map[string][]string{"z.js": {"Content-Encoding", "gzip", "X-Amz-Meta-Iv", "123"}, "bare": nil, long + "/" + long: nil}
	for key, headers := range objects {
		must(t, client.Put("box/from/"+key, []byte("text"), headers...))
	}
	command(t, c.mount(t).dir+"/box", "sh", "-ec", `mkdir cp; cp -a from/z.js cp/bare; printf T | dd of=cp/bare conv=notrunc; cp -a from/. cp
		cp -a from/bare edited; printf T | dd of=edited conv=notrunc; touch -r from/bare edited
		cp -a edited copied; cp -a from inplace; sleep 1; rsync -aXI --inplace from/ inplace; rsync -aXI --inplace cp/ from
		rsync -aX from/ rsync; mkdir tar; tar -C from --xattrs -c . | tar -C tar --xattrs -x
		export RESTIC_PASSWORD=x RESTIC_REPOSITORY="$0"; restic --no-cache init; (cd from; restic --no-cache backup .); restic --no-cache restore latest --target restic`, t.TempDir())
	head := func(key string) (text string) {
		h, err := client.Do(io.Discard, http.MethodHead, "box/"+key, nil, "X-Amz-Checksum-Mode", "ENABLED")
		must(t, err)
		for _, name := range []string{"ETag", "Content-Type", "Content-Encoding", "X-Amz-Meta-Iv", "X-Amz-Checksum-Crc64nvme"} {
			text += h.Get(name) + " "
		}
		return text
	}
	for _, key := range []string{"edited", "copied"} {
		if etag := strings.Fields(head(key))[0]; strings.HasPrefix(head("from/bare"), etag) {
			t.Errorf("%s: other data keeps the ETag %s", key, etag)
		}
	}
	for _, program := range []string{"cp", "rsync", "inplace", "tar", "restic"} {
		for key := range objects {
			if got, want := head(program+"/"+key), head("from/"+key); got != want {
				t.Errorf("%s: %.9s has %s, want %s", program, key, got, want)
			}
		}
	}
}

func TestNoCopyOverAPublicObjectIsPublic(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	_, client := c.localS3(t)
	box := c.mount(t).dir + "/box"
	must(t, client.Put("box/private", []byte("secret")))
	isPublic := func() bool {
		var acl strings.Builder
		_, err := client.Do(&acl, http.MethodGet, "box/public?acl=", nil)
		must(t, err)
		return strings.Contains(acl.String(), "AllUsers")
	}
	for _, line := range []string{"cp -a private public", "dd if=private of=public conv=notrunc; cp -a --attributes-only private public"} {
		must(t, client.Put("box/public", []byte("public"), "X-Amz-Acl", "public-read"))
		before := isPublic()
		if command(t, box, "sh", "-ec", line); !before || isPublic() {
			t.Errorf("%s: public before: %v, afterwards: %v", line, before, isPublic())
		}
	}
}

func TestNoFileHidesAnObjectThatItsMakerMayNotRemove(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	h.run(0, "echo old >box/a; dfs snapshot create s; rm box/a")
	must(t, client.Put("box/a/b", nil))
	must(t, client.Put("box/a", []byte("kept")))
	h.run(0, "chmod 1777 box; rm -r box/a")
	h.run(1002, "cd box; touch own; "+failsWith("touch a", "not permitted")+failsWith("ln own a", "not permitted")+failsWith("mv own a", "not permitted"),
		"cd box; "+failsWith("dfs clone own a", "not permitted")+"rm own; "+failsWith("mv .dfs-trash/own a", "not permitted"))
	h.run(0, "chattr +i box/.s3-f-a; "+failsWith("touch box/a", "not permitted"),
		failsWith("dfs snapshot restore box/a --at s --yes", "s3-f-a")+failsWith("dfs snapshot restore box --at s --yes", "s3-f-a.*immutable")+"test ! -e box/a",
		"chattr -i box/.s3-f-a; touch box/a")
}

func TestTagsOfOlderDataDenyAndAllowNothing(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	must(t, client.Put("box/private", []byte("secret")))
	for operator, before := range map[string]bool{"StringNotEquals": true, "StringEquals": false} {
		must(t, client.Put("box?policy=", []byte(`{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject",
			"Resource":"arn:aws:s3:::box/*","Condition":{"`+operator+`":{"s3:ExistingObjectTag/p":"y"}}}]}`)))
		reads := func(key string) bool {
			_, err := client.Do(&strings.Builder{}, http.MethodGet, "box/"+key, nil)
			return err == nil
		}
		for _, line := range []string{"cp -a private k", "echo more >>k"} {
			must(t, client.Put("box/k", []byte("tagged"), "X-Amz-Tagging", "p=y"))
			if h.run(0, "cd box; cp -a k copy; "+line); reads("copy") != before || reads("k") {
				t.Errorf("%s, %s: an earlier copy is readable: %v, the object: %v", operator, line, reads("copy"), reads("k"))
			}
		}
	}
}

func TestNoCopyRevivesTheDigestOfAnEditedObject(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	etag := func(key string) string {
		header, err := client.Do(io.Discard, http.MethodHead, "box/"+key, nil)
		must(t, err)
		return header.Get("ETag")
	}
	const inPlace = "printf T | dd of=$f conv=notrunc"
	for _, edit := range []string{inPlace, inPlace + "; touch -r backup $f"} {
		for _, f := range []string{"k", "copy"} {
			must(t, client.Put("box/k", []byte("text")))
			old := etag("k")
			h.run(0, "cd box; rm -f cp rsync; for f in backup copy over synced inplace; do rm -f $f; cp -a k $f; done; f="+f+"; "+edit+`
				cp -a $f cp; cp -a $f over; rsync -aX $f rsync; rsync -aXI $f synced; rsync -aXI --inplace $f inplace
				rsync -aX backup $f || true; rsync -aX backup $f || true`) // it sends no data if size and mtime agree
			for _, key := range []string{f, "cp", "over", "rsync", "synced", "inplace"} {
				if same := h.try(0, "cmp box/backup box/"+key) == nil; same != (etag(key) == old) {
					t.Errorf("f=%s; %s: %s has the old data: %v, and the old ETag: %v", f, edit, key, same, !same)
				}
			}
		}
	}
}

func TestTrashRestoreFindsAnObjectUnderBothItsNames(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	for i, c := range []struct{ steps, path string }{
		{"a/b a -a", "/a"}, {"a/b a -a", "/.s3-f-a"}, {"a/b a -a -a/b", "/a"}, {"a/b a -a/b -a", "/a"},
		{"a a a/b -a", ""}, {"a a a/b -a -a/b", ""}, {"a a a/b -a/b -a", "/a"}, {"a a a/b -a", " --all"},
		{"a/b a off -a/b inherit a -a", ""}, {"a a a/b off -a/b inherit -a", "/a"}, {"a/b a off -a/b inherit mount", "/.s3-f-a"},
		{"a/b a off -a/b inherit mount a -a", ""},
	} {
		folder, want := fmt.Sprint("box/", i), map[string]string{}
		for n, step := range strings.Fields(c.steps) {
			switch key, deletes := strings.CutPrefix(step, "-"); {
			case step == "off" || step == "inherit":
				h.run(0, "dfs trash set "+folder+" "+step)
				delete(want, "a/b")
			case step == "mount":
				h.run(0, "cd "+folder+"; touch a; timeout 60 sh -c 'while test -e .s3-f-a; do sleep 0.1; done'; rm a")
			case deletes:
				_, err := client.Do(io.Discard, http.MethodDelete, folder+"/"+key, nil)
				must(t, err)
			default:
				want[key] = fmt.Sprint(n)
				must(t, client.Put(folder+"/"+key, []byte(want[key])))
			}
		}
		h.run(0, "dfs trash restore "+folder+c.path+" --since 1h") // a slow machine may pause between the deletions
		for key, text := range want {
			var got strings.Builder
			if _, err := client.Do(&got, http.MethodGet, folder+"/"+key, nil); got.String() != text {
				t.Errorf("%v: %s has %q, want %q: %v", c, key, &got, text, err)
			}
		}
	}
}

func TestPurgeOfAnEscapedNameNamesThePlainOne(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	for _, key := range []string{"a", "a", "a/b"} {
		must(t, client.Put("box/"+key, []byte("secret")))
	}
	h.run(0, "rm box/.s3-f-a; "+failsWith("dfs purge box/.s3-f-a --yes", "earlier.*box/a")+"dfs purge box/a --yes; test ! -e box/.dfs-trash/a")
}

func TestDataThatRsyncSkipsGetsNoOtherDigest(t *testing.T) {
	h := newHistory(t)
	_, client := h.localS3(t)
	must(t, client.Put("box/to", []byte("secret")))
	must(t, client.Put("box/from", []byte("public"), "X-Amz-Meta-Of", "from"))
	for _, step := range [][2]string{
		{"touch -d @1000.1 box/to; touch -d @1000.2 box/from; rsync -aX box/from box/to || true; grep secret box/to", ""},
		{"rsync -aXI box/from box/to", "from"},
	} {
		h.run(0, step[0])
		if header, err := client.Do(io.Discard, http.MethodHead, "box/to", nil); err != nil || header.Get("X-Amz-Meta-Of") != step[1] {
			t.Errorf("after %s: %v, %v", step[0], header, err)
		}
	}
}
