package fuse

import (
	"sync"
	"sync/atomic"
	"time"
)

// newRoot says whether the kernel has attributes of the mount's root. At first it knows no owner
// of the root, so an invalidation that overtakes the first reply would make the first program fail.
// Until the kernel has taken a reply over, the root is not invalidated, and the kernel keeps
// nothing of it.
type newRoot struct {
	known   atomic.Bool
	mu      sync.Mutex
	threads map[uint32]time.Time // threads that got attributes of the root, and when
}

// sent notes that a thread is about to get attributes of the root.
func (n *newRoot) sent(pid uint32) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.threads == nil {
		n.threads = map[uint32]time.Time{}
	}
	if n.threads[pid].IsZero() {
		n.threads[pid] = time.Now()
	}
}

// newRootMax is the time after which a thread has surely taken the reply over.
const newRootMax = time.Second

// returned notes another request by a thread: it has taken the last reply over. Threads of other
// pid namespaces all have the number 0.
func (n *newRoot) returned(pid uint32) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if at := n.threads[pid]; !at.IsZero() && (pid != 0 || time.Since(at) > newRootMax) {
		n.known.Store(true)
		n.threads = nil
	}
}
