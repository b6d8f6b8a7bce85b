package replay

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// gate holds back other programs' requests about the real file that the child is using. There are two races:
//
//   - The kernel applies the reply to a SETATTR even if it has got newer attributes meanwhile. The file would shrink under a reader.
//   - While the child has a file open for writing, execve(2) fails with ETXTBSY.
type gate struct {
	setting atomic.Uint64 // the inode of a SETATTR whose reply the kernel may not have applied yet

	mu       sync.Mutex
	writing  dfs.Ino         // which the child may have open for writing
	starting map[dfs.Ino]int // opens for execve(2) that have no reply yet
	opened   wait.News
}

// gateMax bounds the wait for a child that does not run. The mount waits as long for other threads to take a reply over.
const gateMax = 3 * time.Second

// Settle comes before the kernel gets the attributes of an inode.
func (r *Replayer) Settle(ino dfs.Ino) {
	if r == nil || ino == 0 || r.gate.setting.Load() != uint64(ino) {
		return
	}
	g := &r.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	g.opened.Until(&g.mu, gateMax, func() bool { return g.setting.Load() != uint64(ino) })
}

// Runs comes before a file is opened for execve(2). The caller calls done when the file counts as open.
func (r *Replayer) Runs(ino dfs.Ino) (done func()) {
	if r == nil || r.names == nil {
		return func() {}
	}
	g := &r.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.starting == nil {
		g.starting = map[dfs.Ino]int{}
	}
	g.starting[ino]++
	g.opened.Until(&g.mu, gateMax, func() bool { return g.writing != ino })
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.starting[ino]--; g.starting[ino] == 0 {
			delete(g.starting, ino)
		}
	}
}

// write keeps programs from starting a file, until open. It fails if one is starting it.
func (g *gate) write(ino dfs.Ino) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.starting[ino] > 0 {
		return false
	}
	g.writing = ino
	return true
}

// open lets all requests go on.
func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.writing = 0
	g.setting.Store(0)
	g.opened.Wake()
}
