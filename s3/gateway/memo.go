package gateway

import (
	"cmp"
	"sync"
)

const memoMax = 256

// memo keeps results that each request would compute again. It forgets all when it is full. The zero value is ready.
type memo[K comparable, V any] struct {
	most int // results; 0: memoMax

	mu    sync.Mutex
	known map[K]V
}

func (m *memo[K, V]) get(key K, compute func() V) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	value, known := m.known[key]
	if !known {
		value = compute()
		m.putLocked(key, value)
	}
	return value
}

// find returns the zero value for an unknown key.
func (m *memo[K, V]) find(key K) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[key]
}

func (m *memo[K, V]) put(key K, value V) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.putLocked(key, value)
}

func (m *memo[K, V]) putLocked(key K, value V) {
	if m.known == nil || len(m.known) >= cmp.Or(m.most, memoMax) {
		m.known = map[K]V{}
	}
	m.known[key] = value
}
