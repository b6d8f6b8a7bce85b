package kernel

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/lifecycle"
)

// Cache knows what the kernel has of attributes, names and pages, and makes it forget them before their leases end.
type Cache struct {
	life       *lifecycle.Life
	leases     *lease.Table
	leaderTime func() time.Time
	hadTurn    func(folder dfs.Ino, within time.Duration) bool // other clients have competed for it; under lease.Table.mu

	invalidator atomic.Pointer[Invalidator]
	KeepsNamed  atomic.Bool   // the leader grants leases again on folders whose names the kernel has
	LateDrops   atomic.Uint64 // counts leases that went back before their pages
	LateNames   atomic.Uint64 // counts long waits for names that have ended by a timeout
	names       kernelNames
	shunned     map[dfs.Ino]int64 // +checklocks:leases.mu
	walk        walk              // +checklocks:leases.mu
	KeptPages   KeptPages         // +checklocks:leases.mu
}

// Invalidator is client.Invalidator.
type Invalidator interface {
	Invalidate(inos []dfs.Ino, folders bool)
	DropPages(ctx context.Context, ino dfs.Ino, off, n int64)
}

// nameExpirer is the rest of client.NameInvalidator.
type nameExpirer interface {
	ExpireNames(ctx context.Context, folder dfs.Ino, names []string)
}

// New returns the state of a client without a kernel.
func New(lf *lifecycle.Life, l *lease.Table, leaderTime func() time.Time, hadTurn func(dfs.Ino, time.Duration) bool) *Cache {
	return &Cache{life: lf, leases: l, leaderTime: leaderTime, hadTurn: hadTurn, shunned: map[dfs.Ino]int64{}}
}

// Connect gives the client a kernel.
func (k *Cache) Connect(i Invalidator) { k.invalidator.Store(&i) }

// Present reports whether the client has a kernel.
func (k *Cache) Present() bool { return k.invalidator.Load() != nil }

// HasNames reports whether the kernel may have names of a folder.
func (k *Cache) HasNames(folder dfs.Ino) bool { return k.names.has(k.life.Clock(), folder) }

// NamedFolders lists the folders that the kernel may have names of. Without all, it may also have names in any other.
func (k *Cache) NamedFolders() (folders []dfs.Ino, all bool) {
	now := k.life.Clock()
	return k.names.folders(now), k.names.inherited.Load() <= now
}

// InheritNames notes the names that the kernel has got from the last process; nil: they are unknown. It returns when the kernel
// will have forgotten them.
func (k *Cache) InheritNames(names map[dfs.Ino][]string) (until int64) {
	now := k.life.Clock()
	if until = now + int64(nameTime+NameSlack); names == nil {
		k.names.inherited.Store(until)
	}
	for folder, names := range names {
		for _, name := range names {
			k.names.add(now, folder, name, nameTime, math.MaxInt)
		}
	}
	return until
}

// Forget makes the kernel forget attributes and names of inodes.
func (k *Cache) Forget(inos []dfs.Ino) {
	k.Invalidate(true, inos...)
	for _, ino := range inos {
		k.ExpireNames(ino)
	}
}

// InvalidateAll makes the kernel forget all that it has cached under leases. It does not wait for
// names: a request that has a folder's lock in the kernel may itself wait for another session.
func (k *Cache) InvalidateAll() {
	k.Invalidate(true, k.leases.Inos()...)
	k.life.Tasks.Go(k.ExpireAllNames)
}
