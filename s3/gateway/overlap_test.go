package gateway

import (
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs"
	"dfs/client/files"
	"dfs/client/objects"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
	"dfs/test/s3client"
)

// deniedKey adds a key of root that may do everything but read a resource.
func (s *site) deniedKey(id, folder, resource string) *s3client.Client {
	return s.key(&metapb.AccessKey{Id: id, Policy: fmt.Appendf(nil, `{"Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"},
		{"Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::%s"}]}`, resource)}, 0, folder)
}

func TestDeniedObjectsGetNoSecondName(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"key", "bucket"} {
		t.Run(by, func(t *testing.T) {
			s := newSite(t, Config{})
			must(t, s.root.Put("box/secret/k", nil), s.tree.Mkdir("top", 0o755), s.tree.Rename("box", "top/data"), s.tree.Sync())
			resource := map[string]string{"key": "box/secret/*", "bucket": "other/*"}[by]
			above, beside, within := s.deniedKey("above", ".", resource), s.deniedKey("beside", "top", resource), s.deniedKey("within", "top/data", resource)
			if must(t, errOf(s.root.Get(""))); by == "bucket" {
				must(t, s.root.Put("box?policy", []byte(`{"Statement":{"Effect":"Deny","Principal":["above","beside","within"],
					"Action":["s3:GetObject","s3:*BucketPolicy"],"Resource":["arn:aws:s3:::box","arn:aws:s3:::box/secret/*"]}}`)))
			} else {
				adder := s.key(&metapb.AccessKey{Id: "adder", Policy: policy.Builtin("addonly")}, 0, "top/data")
				must(t, within.Put("open", nil), remove(within, "open"), adder.Put("added", nil), remove(s.root, "added"))
			}
			s.takeSnapshot("s")
			refused(t, above.Put("top", nil), "AccessDenied")
			refused(t, beside.Put("data", nil), "BucketAlreadyExists")
			refused(t, within.Put("secret", nil), "AccessDenied")
			must(t, beside.Put("data2", nil), remove(within, "box/secret/k"))
			refused(t, errOf(within.Get("secret--s/k")), "NoSuchBucket")
			refused(t, within.Put("secret", nil), "AccessDenied")
			refused(t, remove(beside, "box"), "AccessDenied")
			must(t, s.tree.Remove("top/data"), s.tree.Sync())
			refused(t, errOf(beside.Get("data--s/secret/k")), "NoSuchBucket")
			refused(t, beside.Put("box", nil), "AccessDenied")
			must(t, s.root.Put("top", nil), remove(s.root, "box"))
		})
	}
}

func TestDenyCoversEachSpellingOfASnapshot(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box/k", nil))
	s.takeSnapshot("v1.2")
	for i, name := range []string{"box--v1-2", "box--v1.2"} {
		c := s.deniedKey(fmt.Sprint("key", i), ".", name+"/*")
		for _, spelling := range []string{"box--v1-2", "box--v1.2", "box----v1-2"} {
			refused(t, errOf(c.Get(spelling+"/k")), "AccessDenied")
		}
	}
	has(t, s.deniedKey("free", ".", "box--v2/*"), "box--v1.2/k", nil)
}

func TestNestedBucketRefusesTheIDsOfTheOther(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.key(&metapb.AccessKey{Id: "within"}, 0, "box").Put("inner", nil))
	refused(t, remove(s.root, "inner/k?versionId="+versionFrom(t, s.root, http.MethodPut, "box/inner/k", "1")), "InvalidArgument")
}

func TestNoVersionIsOlderThanItsFile(t *testing.T) {
	t.Parallel()
	s, old := newSite(t, Config{}), time.Unix(1e8, 0)
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.WriteFile("box/k", nil, 0o644), s.tree.Chtimes("box/k", old, old), s.tree.Sync())
	const form = "2006-01-02T15:04:05.000Z"
	shows(t, s.root, "box", "LastModified", old.UTC().Format(form))
	shows(t, s.root, "box?versions", "LastModified", timeOf(s.attr("box/k").Btime.Sec).UTC().Format(form))
}

func TestShownIDsOutlastRenames(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")))
	b := s.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: []byte("/")}, Path: []byte("/box")})
	for i := range 100 {
		key, renamed := fmt.Sprint(i), make(chan error, 1)
		must(t, s.tree.WriteFile("box/"+key, nil, 0o644), s.tree.Sync())
		go func() { renamed <- s.tree.Rename("box/"+key, "box/done"+key) }()
		o, err := b.Find(t.Context(), key, false)
		if must(t, <-renamed); err == nil {
			must(t, errOf(b.FindVersion(t.Context(), key, o.Version, false)))
		}
	}
}

func TestShownIDsOutlastBusyWriters(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	must(t, s.root.Put("box?versioning", versioningOf("Enabled")), s.tree.WriteFile("box/k", []byte("1"), 0o644))
	var wg sync.WaitGroup
	var done atomic.Bool
	defer wg.Wait()
	defer done.Store(true)
	var size atomic.Uint64
	for range 4 {
		f, err := files.As(t.Context(), s.cluster.Client(), dfs.Cred{}).OpenFile("box/k", os.O_WRONLY, 0)
		must(t, err)
		wg.Go(func() {
			defer f.Close()
			for !done.Load() && f.Truncate(int64(size.Add(1))) == nil && f.Sync() == nil {
			}
		})
	}
	b := s.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: []byte("/")}, Path: []byte("/box")})
	for reads := 2; reads <= 20; reads += 2 {
		o, err := b.Find(t.Context(), "k", false)
		page, listErr := b.List(t.Context(), objects.Query{Versions: true, Limit: object.PageMax})
		if must(t, err, listErr); o.Old || page.Keys[0].Old || len(page.Keys) > reads {
			t.Fatalf("after %d reads, want a current version, and one at most for each: %v", reads, page.Keys)
		}
		for _, id := range []object.VersionID{o.Version, object.VersionID(page.Keys[0].Version)} {
			must(t, errOf(b.FindVersion(t.Context(), "k", id, false)))
		}
	}
}
