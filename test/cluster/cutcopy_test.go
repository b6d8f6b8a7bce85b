package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"dfs"
	"dfs/meta"
)

// Copies lose a dead mount's last record while their servers run. That does not prove that it was never acknowledged.
func TestCopiesThatAreCutShortCostNoFsync(t *testing.T) {
	for cut := 1; cut <= 3; cut++ {
		t.Run(fmt.Sprint(cut), func(t *testing.T) {
			guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
				a, w := c.cuttable(t, "A")
				s := &syncer{user: a, w: w, f: a.file(dfs.RootIno, "f")}
				s.cut(rand.New(rand.NewPCG(7, 1)))
				_, extents := c.rowsOf(s.f.Ino())
				var committed uint32
				c.inspect(func(v meta.View) error {
					rec, _, err := v.Chunk(extents[0].Chunk)
					committed = rec.Committed
					return err
				})
				for _, server := range c.chunks[:cut] {
					for _, name := range c.fragmentFiles(server) {
						f, err := c.Disk(server.name).OpenFile(name, os.O_RDWR)
						c.ok(err)
						c.ok(f.Truncate(int64(committed)))
						c.ok(f.Close())
					}
				}
				if cut == 3 {
					c.awaitStatus("WRITES_DROPPED")
					return
				}
				c.whileOff([]string{"chunk-3"}, func() { time.Sleep(20 * time.Second) })
				user{t, "B", c.Client()}.contents(s.f.Ino(), s.want)
			})
		})
	}
}
