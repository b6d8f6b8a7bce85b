package cluster

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/internal/base/virtualtime"
)

// walkingKernel keeps names until they are expired, as Linux does for some seconds. For a name that it has, it requests only the
// attributes.
type walkingKernel struct {
	user
	names sync.Map // dfs.Ino by nameIn
}

type nameIn struct {
	folder dfs.Ino
	name   string
}

func (k *walkingKernel) Invalidate([]dfs.Ino, bool)                       {}
func (k *walkingKernel) DropPages(context.Context, dfs.Ino, int64, int64) {}
func (k *walkingKernel) ExpireNames(_ context.Context, folder dfs.Ino, names []string) {
	for _, name := range names {
		k.names.Delete(nameIn{folder, name})
	}
}

func (k *walkingKernel) stat(folder dfs.Ino, name string) error {
	if ino, has := k.names.Load(nameIn{folder, name}); has {
		return errorOf(k.fs.GetAttr(k.t.Context(), ino.(dfs.Ino)))
	}
	attr, lease, err := k.fs.LookupName(k.t.Context(), dfs.Cred{Checked: true}, folder, name)
	if err == nil && k.fs.TellName(folder, name, attr.Ino, lease) > 0 {
		k.names.Store(nameIn{folder, name}, attr.Ino)
	}
	return err
}

func TestWalkBeyondTheCacheRepeatsInBulk(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const folders, files = 160, 50 // twice what the cache holds
		b, dirs := large(t, folders, files)
		kernel := &walkingKernel{user: b}
		b.fs.SetInvalidator(kernel)
		time.Sleep(3 * time.Second) // the kernel gets no names of folders that have just changed
		var asked [3]uint64
		for pass := range asked {
			before := b.fs.Stats().Asked
			for _, dir := range dirs {
				for i := range files {
					if err := kernel.stat(dir, fmt.Sprint(i)); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(time.Millisecond) // evictions keep up
			}
			asked[pass] = b.fs.Stats().Asked - before
		}
		if t.Log(asked); max(asked[1], asked[2]) > asked[0] {
			t.Errorf("the passes cost %v requests, want no more than the first", asked)
		}
	})
}
