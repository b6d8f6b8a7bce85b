package server

import (
	"fmt"
	"testing"

	"dfs"
)

func BenchmarkScaleClaimOfOrphans(b *testing.B) {
	for _, sessions := range []dfs.SessionID{1000, 10_000} {
		b.Run(fmt.Sprintf("sessions=%d", sessions), func(b *testing.B) {
			l, page := &leadership{open: map[dfs.SessionID]*openFiles{}, reaping: map[dfs.Ino]int{}}, make([]dfs.Ino, reapPage)
			for id := range sessions {
				l.register(id, 0, true)
				l.opened(id, dfs.Ino(reapPage+id))
			}
			for i := range page {
				page[i] = dfs.Ino(i)
			}
			for b.Loop() {
				_, done, _ := l.claim(page)
				done()
			}
		})
	}
}
