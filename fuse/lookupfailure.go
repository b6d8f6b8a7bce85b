package fuse

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs/fuse/internal/caller"
)

// failedLookups is the lookups that have failed for a reason that says nothing about the name.
//
// After each error but EINTR and ENOMEM the kernel removes the name, and unmounts all below it (fs/fuse/dir.c,
// fuse_dentry_revalidate). So such a lookup answers EINTR. Many programs then repeat the call at once. The repeated call
// asks for the attributes of the folder first, and gets the true error there.
type failedLookups struct {
	count atomic.Int64

	mu sync.Mutex
	of map[uint32]failedLookup // by thread
}

type failedLookup struct {
	entry
	armed  bool // the next request of the thread is taken for the repeat
	status gofuse.Status
	at     time.Time
}

const (
	repeatsWithin     = time.Second // a program repeats an interrupted call
	repeatFailsWithin = time.Minute // and that repeat fails
	sparesEINTR       = 39          // of protocol 7: Linux 6.6. Some older kernels spare a name only after ENOMEM
)

// add notes a failed lookup of a thread. EIO can concern one file, and a program such as ls goes on with the next one. So
// that error is handed on only once the thread has repeated the name.
func (f *failedLookups) add(thread uint32, e entry, status gofuse.Status) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.of == nil {
		f.of = map[uint32]failedLookup{}
	}
	f.of[thread] = failedLookup{e, status != gofuse.EIO || f.of[thread].entry == e, status, time.Now()}
	f.count.Store(int64(len(f.of)))
}

// take returns the error of a lookup that a thread repeats, for its request about a node; else OK. silent reports whether
// all requests would fail.
func (f *failedLookups) take(thread uint32, node uint64, silent func() bool) gofuse.Status {
	if f.count.Load() == 0 {
		return gofuse.OK
	}
	all := silent()
	f.mu.Lock()
	defer f.mu.Unlock()
	status := gofuse.OK
	for id, l := range f.of {
		if age := time.Since(l.at); age > repeatFailsWithin || l.armed && age > repeatsWithin {
			delete(f.of, id)
		} else if l.armed && id == thread && (all || l.folder == node) {
			delete(f.of, id)
			status = l.status
		}
	}
	f.count.Store(int64(len(f.of)))
	return status
}

// failLookup returns the reply to a lookup that has failed with a status.
func (fs *fileSystem) failLookup(r *request, e entry, status gofuse.Status) gofuse.Status {
	failure := status == gofuse.EIO || status == gofuse.Status(syscall.ETIMEDOUT)
	if !failure && (status != gofuse.EINTR || fs.sparesAfterEINTR()) {
		return status
	}
	return fs.spareName(r, e, status)
}

func (fs *fileSystem) sparesAfterEINTR() bool {
	return fs.kernel.server.KernelSettings().SupportsVersion(7, sparesEINTR)
}

// spareName is failLookup for a status that says nothing about the name.
func (fs *fileSystem) spareName(r *request, e entry, status gofuse.Status) gofuse.Status {
	switch {
	case !fs.places.has(e) && !caller.MayLeadToMount(e.name):
		return status
	case !fs.sparesAfterEINTR() || fs.ino(e.folder).IsHidden(): // the kernel would not ask about a hidden folder again
		return gofuse.Status(syscall.ENOMEM)
	}
	fs.failed.add(r.pid, e, status)
	fs.askAgain(e.folder, repeatsWithin)
	return gofuse.EINTR
}
