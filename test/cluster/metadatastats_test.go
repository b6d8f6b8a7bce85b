package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
)

func TestStatsShowUseAndBoundOfTheMetadataCache(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		const least, files = 1 << 20, 100
		cfg := c.clientConfig(time.Minute)
		cfg.MetadataBound = func(used int64) int64 { return least + used }
		fs, err := client.Dial(t.Context(), cfg)
		c.ok(err)
		defer func() { c.ok(fs.Close()) }()
		a := user{t, "A", fs}
		time.Sleep(time.Second) // the client attaches
		for i := range files {
			a.mkdir(dfs.RootIno, fmt.Sprint(i))
		}
		time.Sleep(2 * time.Second) // the bound follows
		st := fs.Stats()
		is(a, "the use", st.MetadataBytes, (files+1)<<10) // with the root
		is(a, "the bound", st.MetadataLimit, least+st.MetadataBytes)
	})
}
