package fuse

import (
	"context"
	"slices"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/fuse/internal/caller"
)

// Bounds of the orders that wait for their second call.
const (
	ordersOfUser = 64
	ordersMax    = 1024
	orderBytes   = 16 << 10
)

// orders has the questions of dfs.XattrOrder between their two calls. The first call cannot wait for the masters: the kernel
// locks the folder meanwhile, and they may recall its lease.
type orders struct {
	mu      sync.Mutex
	waiting []order // the oldest first
}

type order struct {
	word     string
	uid      uint32
	folder   dfs.Ino
	question []byte
}

// put remembers an order. It forgets the oldest one of the user, or of all, if there are too many.
func (o *orders) put(x order) error {
	if len(x.question) > orderBytes {
		return dfs.E2BIG
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = slices.DeleteFunc(o.waiting, func(y order) bool { return y.word == x.word && y.uid == x.uid })
	oldest, own := 0, 0
	for i, y := range slices.Backward(o.waiting) {
		if y.uid == x.uid {
			oldest, own = i, own+1
		}
	}
	if own >= ordersOfUser || len(o.waiting) >= ordersMax {
		o.waiting = slices.Delete(o.waiting, oldest, oldest+1)
	}
	o.waiting = append(o.waiting, x)
	return nil
}

// take returns an order, once.
func (o *orders) take(word string, uid uint32) (x order, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.IndexFunc(o.waiting, func(y order) bool { return y.word == word && y.uid == uid })
	if i >= 0 {
		x = o.waiting[i]
		o.waiting = slices.Delete(o.waiting, i, i+1)
	}
	return x, i >= 0
}

// order passes a remembered question on to the masters.
func (fs *fileSystem) order(ctx context.Context, header *gofuse.InHeader, word string) ([]byte, error) {
	cred := fs.asker(header)
	x, ok := fs.orders.take(word, cred.UID)
	if !ok {
		return nil, dfs.ENODATA
	}
	return fs.client.Order(ctx, cred, fs.ino(header.NodeId), x.folder, x.question)
}

// asker returns the user whose rights the masters check, with all groups.
func (fs *fileSystem) asker(header *gofuse.InHeader) dfs.Cred {
	cred := fs.cred(header)
	if cred.Checked || header.Uid == caller.NoID {
		cred = fs.restrict.Squash(fs.callerOf(header))
	}
	return caller.AsCapable(cred, header.Pid)
}
