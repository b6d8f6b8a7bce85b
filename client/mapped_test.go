package client

import (
	"context"
	"sync"
	"testing"

	"dfs"
	"dfs/client/internal/data"
)

// TestStoresAreAppliedOnce: a lease is recalled twice, and both recalls write what was stored in
// mappings.
func TestStoresAreAppliedOnce(t *testing.T) {
	fs := unconnected(t, Config{Clock: func() int64 { return 1 }})
	fs.leases.Attach(1, 2, fs.leases.RequestTime(), nil, fs.forgetAll)
	const stores = 100
	for range 200 {
		in := &inode{fs: fs, ino: 2, applying: make(chan struct{}, 1), data: data.NewUncommitted(), cached: true, attr: dfs.Attr{Ino: 2, Size: stores}, extents: fs.extents.NewFile()}
		in.extents.Load(0, data.Forever, nil)
		for i := range stores {
			in.data.Stores = append(in.data.Stores, data.Stored{Off: int64(i), Data: []byte{byte(i + 1)}, Base: []byte{0}})
			fs.memory.Take(0, 2)
		}
		var both sync.WaitGroup
		for range 2 {
			both.Go(func() {
				if err := in.applyStores(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		both.Wait()
		p := make([]byte, stores)
		if n, err := in.read(context.Background(), p, 0, viewWritten); n != stores || err != nil {
			t.Fatal(n, err)
		}
		for i, b := range p {
			if b != byte(i+1) {
				t.Fatalf("what was stored at %d is lost", i)
			}
		}
	}
}
