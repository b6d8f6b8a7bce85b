package fetch

import "testing"

func TestHeadsOfManyFilesCostLittleReadAhead(t *testing.T) {
	const files, size = 200, 1 << 30
	for head := int64(16 << 10); head < 128<<20; head += head / 4 {
		fr := New(t.Context(), Config{CacheBytes: 256 << 20})
		var asked, fetched int64
		for range files {
			var r Reader
			var off, ahead int64
			for step := int64(16 << 10); off < head; step = min(2*step, 1<<20) { // as the kernel asks
				_, to := fr.Advise(&r, off, int(step), size)
				off, ahead = off+step, max(ahead, to)
			}
			fr.Forget(&r)
			asked, fetched = asked+off, fetched+max(off, ahead)
		}
		if times := float64(fetched) / float64(asked); times > 1.3 {
			t.Errorf("heads of %d KiB: %.2f times the bytes, want 1.3 at most", head>>10, times)
		}
	}
}
