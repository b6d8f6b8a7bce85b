package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs"
)

// The leader reaches the server, so it stays in the map, and each placement group has it.
func TestMountWritesAroundAServerThatOnlyItCannotReach(t *testing.T) {
	ec, err := dfs.EC(2, 2)
	if err != nil {
		t.Fatal(err)
	}
	for _, layout := range []dfs.Layout{dfs.DefaultLayout, ec} {
		for _, fault := range []pathFault{pathResets, pathDrops, pathDropsLarge} {
			t.Run(fmt.Sprint(layout, " ", fault), func(t *testing.T) {
				onPaths(t, Options{Masters: 1, ChunkServers: layout.Width()}, func(t *testing.T, c *Cluster, p *paths) {
					u := p.mount(t, c, "anna")
					c.ok(u.fs.SetPolicy(context.Background(), root, dfs.RootIno, layout))
					u.keepsWriting(time.Second, 5*time.Second)
					p.fail("anna", "chunk-1", fault)
					files := u.keepsWriting(40*time.Second, 3*time.Second)
					c.whole() // while the path still fails
					c.readAll(files)
				})
			})
		}
	}
}
