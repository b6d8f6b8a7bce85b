package gateway

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

var manyKeys = flag.Int("keys", 2000, "keys in the large folders of TestPageAmongManyKeys and TestPageBesideManyVersions")

// It logs the time of a page in a small folder and in a large one.
func TestPageAmongManyKeys(t *testing.T) {
	const page = 400
	pages := min(200, *manyKeys/100)
	s := newSite(t, Config{})
	for _, keys := range []int{page, *manyKeys} {
		must(t, s.tree.Mkdir(fmt.Sprint("box/", keys), 0o755))
		for i := range keys {
			f, err := s.tree.OpenFile(fmt.Sprintf("box/%d/%09d", keys, i), os.O_WRONLY|os.O_CREATE, 0o644) // WriteFile would sync each
			must(t, err)
			must(t, f.Close())
		}
		must(t, s.tree.Sync())
		var times []time.Duration
		for i := range pages {
			began, after := time.Now(), i*(keys-page)/pages-1
			text, err := s.root.Get(fmt.Sprintf("box?list-type=2&max-keys=%d&prefix=%d/&start-after=%[2]d/%09[3]d", page, keys, after))
			if times = append(times, time.Since(began)); err != nil || bytes.Count(text, []byte("<Key>")) != page || !bytes.Contains(text, fmt.Appendf(nil, "%09d</Key>", after+page)) {
				t.Fatalf("after %d: %.500s, %v", after, text, err)
			}
		}
		t.Logf("%d keys: the first page takes %v, and the median is %v", keys, times[0], slices.Sorted(slices.Values(times))[pages/2])
	}
}

// It logs the time of pages in two buckets with the same objects. One also has many deleted keys between them, each with
// an old version and a delete marker.
func TestPageBesideManyVersions(t *testing.T) {
	const page, callers = 400, 200
	s, ctx := newSite(t, Config{}), t.Context()
	fill := func(name string, keys int, format string, removes bool) {
		b := s.store.Bucket(&metapb.Scope{Path: []byte("/" + name), Actor: &metapb.Actor{Cred: &metapb.Cred{}, Path: []byte("/")}})
		var wg sync.WaitGroup
		errs := make([]error, callers)
		for c := range errs {
			wg.Go(func() {
				var list []objects.Removal
				for i := c; i < keys && errs[c] == nil; i += callers {
					key := fmt.Sprintf(format, i%page, i)
					list = append(list, objects.Removal{Key: key})
					_, errs[c] = b.Put(ctx, &objects.Target{Key: key, Size: 1}, strings.NewReader("x"), func() object.Digest { return object.Digest{ETag: "x"} })
				}
				if removes {
					errs[c] = cmp.Or(errs[c], cmp.Or(b.Remove(ctx, list...)...))
				}
			})
		}
		wg.Wait()
		must(t, errs...)
	}
	for _, name := range []string{"few", "many"} {
		must(t, s.root.Put(name, nil), s.root.Put(name+"?versioning", versioningOf("Enabled")))
		fill(name, page, "d/%03d-%d", false)
	}
	fill("many", *manyKeys, "d/%03d-%d-gone", true)
	for query, want := range map[string]int{"list-type=2": page, "versions": page, "versions&delimiter=/": 0} {
		times := map[string][]time.Duration{}
		for i := range 2 * min(200, *manyKeys/400) {
			name, began := []string{"few", "many"}[i%2], time.Now()
			text, err := s.root.Get(fmt.Sprintf("%s?max-keys=%d&%s", name, page, query))
			if times[name] = append(times[name], time.Since(began)); err != nil || bytes.Count(text, []byte("<Key>")) != want {
				t.Fatalf("%s: %.500s, %v", query, text, err)
			}
		}
		median := func(list []time.Duration) time.Duration { return slices.Sorted(slices.Values(list))[len(list)/2] }
		t.Logf("%s: the median is %v, and %v beside %d deleted keys; there the first page takes %v", query, median(times["few"]), median(times["many"]), *manyKeys, times["many"][0])
	}
}
