package server

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// exchangeJitter bounds a random wait before an exchange. Servers that begin together refuse each other, and would do
// so again at each retry.
const exchangeJitter = 100 * time.Millisecond

// exchanges has the erasure-coded chunks of which the server replaces one fragment by another, because restored
// metadata gives it another position. The old fragment is lost then, so it is no source for any repair that begins
// meanwhile, not even for this one. Thus the last server to begin an exchange has read the whole chunk from fragments
// that stay, however many servers exchange theirs at once.
type exchanges struct {
	mu     sync.Mutex
	chunks []dfs.ChunkID // twice, if an earlier try hangs on a disk
}

// begin notes an exchange until end is called.
func (e *exchanges) begin(ctx context.Context, id dfs.ChunkID) (end func()) {
	wait.For(ctx, rand.N(exchangeJitter))
	e.mu.Lock()
	defer e.mu.Unlock()
	e.chunks = append(e.chunks, id)
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		i := slices.Index(e.chunks, id)
		e.chunks = slices.Delete(e.chunks, i, i+1)
	}
}

func (e *exchanges) has(id dfs.ChunkID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.chunks, id)
}
