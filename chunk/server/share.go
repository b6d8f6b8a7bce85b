package server

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"dfs/rpc"
)

// share divides an amount of memory between the calling machines. Each gets half of it at most, so a machine that does
// not read its replies cannot block the rest.
type share struct {
	size int64 // bytes
	all  *semaphore.Weighted

	mu    sync.Mutex
	hosts map[string]*hostShare
}

type hostShare struct {
	part  *semaphore.Weighted
	users int // calls that have some or wait for it
}

func newShare(bytes int64) *share {
	return &share{size: bytes, all: semaphore.NewWeighted(bytes), hosts: map[string]*hostShare{}}
}

// take waits for n bytes for a call. release gives them back.
func (s *share) take(ctx context.Context, n int64) (release func(), err error) {
	host := rpc.Host(ctx)
	s.mu.Lock()
	h := s.hosts[host]
	if h == nil {
		h = &hostShare{part: semaphore.NewWeighted(s.size / 2)}
		s.hosts[host] = h
	}
	h.users++
	s.mu.Unlock()
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if h.users--; h.users == 0 {
			delete(s.hosts, host)
		}
	}
	if err := h.part.Acquire(ctx, n); err != nil {
		leave()
		return nil, err
	}
	if err := s.all.Acquire(ctx, n); err != nil {
		h.part.Release(n)
		leave()
		return nil, err
	}
	return func() {
		s.all.Release(n)
		h.part.Release(n)
		leave()
	}, nil
}
