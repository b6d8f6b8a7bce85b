package gateway

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"
)

var manyKeys = flag.Int("keys", 2000, "keys in the large folder of TestPageAmongManyKeys")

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
