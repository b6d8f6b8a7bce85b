package gateway

import "sync"

const memoMax = 256

// memo keeps results that each request would compute again. It forgets all when it is full. The zero value is ready.
type memo[K comparable, V any] struct {
	mu    sync.Mutex
	known map[K]V
}

func (m *memo[K, V]) get(key K, compute func() V) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	value, known := m.known[key]
	if !known {
		if m.known == nil || len(m.known) >= memoMax {
			m.known = map[K]V{}
		}
		value = compute()
		m.known[key] = value
	}
	return value
}
