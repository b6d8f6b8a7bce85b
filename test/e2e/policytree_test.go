package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

func TestRecursivePolicyReachesFoldersThatMove(t *testing.T) {
	h := newHistory(t)
	h.run(0, "mkdir -p t/0/moving t/1 t/2 t/3 t/4 t/5 t/6 t/7")
	at := 0
	place := func(n int) string { return filepath.Join(h.dir, "t", fmt.Sprint(n%8), "moving") }
	for round := range 10 {
		var wg sync.WaitGroup
		var over atomic.Bool
		wg.Go(func() {
			for ; !over.Load(); at++ {
				if err := os.Rename(place(at), place(at+1)); err != nil {
					t.Error(err)
					return
				}
			}
		})
		policy := fmt.Sprint("copies=", 2+round%2)
		h.run(0, "dfs policy set --recursive --force t "+policy)
		over.Store(true)
		wg.Wait()
		h.run(0, "dfs policy get t/*/moving | grep "+policy)
	}
}
