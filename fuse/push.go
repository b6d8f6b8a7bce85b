package fuse

import (
	"sync"

	"dfs"
	"dfs/client"
)

// pushes keeps the kernel from reading a file while the mount stores bytes in its pages. The store would wait for the pages
// of that read, and no signal could end this process then.
type pushes [64]pushStripe

type pushStripe struct{ mu sync.Mutex }

// keepsPages reports whether the kernel has the right bytes in the pages of a file that is being opened, or none.
func (fs *fileSystem) keepsPages(r *request, f *client.File) bool {
	keep := f.KeepPages(r)
	stripe := &fs.pushes[f.Ino()%dfs.Ino(len(fs.pushes))]
	stripe.mu.Lock()
	defer stripe.mu.Unlock()
	return keep || r.op == &fs.metrics[opOpen] && f.PushPages(func(data []byte) bool {
		return fs.kernel.server.InodeNotifyStoreCache(fs.node(f.Ino()), 0, data).Ok()
	})
}
