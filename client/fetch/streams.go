package fetch

import (
	"sync"

	"dfs/client/internal/predict"
)

// Streams is predict.Streams for concurrent use.
type Streams[K comparable] struct {
	mu sync.Mutex
	of predict.Streams[K]
}

// Advise is predict.Streams.Advise.
func (s *Streams[K]) Advise(of K, at, span, first, factor, most int64) (window int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.of.Advise(of, at, span, first, factor, most)
}
