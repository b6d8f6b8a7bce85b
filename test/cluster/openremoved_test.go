package cluster

import (
	"testing"

	"dfs"
)

// As when tail -f on one mount follows the log of a job, which ends and removes it.
func TestLastWriteOfARemovedFileReachesItsReader(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		a, b := user{t, "A", c.Client()}, user{t, "B", c.Client()}
		for name, remove := range map[string]func(dir dfs.Ino){
			"unlink": func(dir dfs.Ino) { a.unlink(dir, "log") },
			"rename": func(dir dfs.Ino) { a.rename(dir, "next", dir, "log", 0) },
		} {
			dir := a.mkdir(dfs.RootIno, name)
			a.create(dir, "next")
			log := a.file(dir, "log")
			a.write(log, []byte("first "), 0)
			tail := b.open(log.Ino(), oRead)
			b.same(b.peek(tail), []byte("first "))
			a.write(log, []byte(name), 6)
			log.Release()
			remove(dir)
			b.holds(tail, []byte("first "+name))
		}
	})
}
