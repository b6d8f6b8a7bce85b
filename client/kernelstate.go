package client

import (
	"context"
	"sync/atomic"
	"time"

	"dfs"
)

// kernelCache knows what the kernel has of attributes, names and pages, and makes it forget them before their leases end.
type kernelCache struct {
	life       *life
	leases     *leases
	leaderTime func() time.Time
	hadTurn    func(folder dfs.Ino, within time.Duration) bool // other clients have competed for it; under leases.mu

	invalidator atomic.Pointer[kernelInvalidator]
	keepsNamed  atomic.Bool   // the leader grants leases again on folders whose names the kernel has
	lateDrops   atomic.Uint64 // counts leases that went back before their pages
	names       kernelNames
	keptPages   keptPages // +checklocks:leases.mu
}

// kernelInvalidator is client.Invalidator.
type kernelInvalidator interface {
	Invalidate(inos []dfs.Ino, folders bool)
	DropPages(ctx context.Context, ino dfs.Ino, off, n int64)
}

// nameExpirer is the rest of client.NameInvalidator.
type nameExpirer interface {
	ExpireNames(ctx context.Context, folder dfs.Ino, names []string)
}

// newKernelCache returns the state of a client without a kernel.
func newKernelCache(lf *life, l *leases, leaderTime func() time.Time, hadTurn func(dfs.Ino, time.Duration) bool) *kernelCache {
	return &kernelCache{life: lf, leases: l, leaderTime: leaderTime, hadTurn: hadTurn}
}

// connect gives the client a kernel.
func (k *kernelCache) connect(i kernelInvalidator) { k.invalidator.Store(&i) }

// present reports whether the client has a kernel.
func (k *kernelCache) present() bool { return k.invalidator.Load() != nil }

// hasNames reports whether the kernel may have names of a folder.
func (k *kernelCache) hasNames(folder dfs.Ino) bool { return k.names.has(k.life.clock(), folder) }

// namedFolders lists the folders that the kernel may have names of. Without all, it may also have names in any other.
func (k *kernelCache) namedFolders() (folders []dfs.Ino, all bool) {
	now := k.life.clock()
	return k.names.folders(now), k.names.inherited.Load() <= now
}

// inheritNames notes the names that the kernel has got from the last process; nil: they are unknown. It returns when the kernel
// will have forgotten them.
func (k *kernelCache) inheritNames(names map[dfs.Ino][]string) (until int64) {
	now := k.life.clock()
	if until = now + int64(nameTime+nameSlack); names == nil {
		k.names.inherited.Store(until)
	}
	for folder, names := range names {
		for _, name := range names {
			k.names.add(now, folder, name, nameTime, true)
		}
	}
	return until
}

// forget makes the kernel forget attributes and names of inodes.
func (k *kernelCache) forget(inos []dfs.Ino) {
	k.invalidateKernel(true, inos...)
	for _, ino := range inos {
		k.expireNames(ino)
	}
}
