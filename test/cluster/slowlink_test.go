package cluster

import (
	"context"
	"net"
	"testing"
	"time"

	"dfs"
	"dfs/rpc"
)

// narrowConn sends a byte in a microsecond.
type narrowConn struct{ net.Conn }

func (c narrowConn) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Microsecond)
	return c.Conn.Write(p)
}

func TestWriterBehindASlowLinkHoldsNoReaderForLong(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		fs, err := c.dial(&Wire{through: func(under rpc.Dialer) rpc.Dialer {
			return func(ctx context.Context, addr string) (net.Conn, error) {
				conn, err := under(ctx, addr)
				return narrowConn{conn}, err
			}
		}}, time.Minute)
		a, b := user{t, "A", fs}, user{t, "B", c.Client()}
		a.ok("dial", err)
		t.Cleanup(func() { a.ok("close", fs.Close()) })
		const blocks = 24
		f, block := a.file(dfs.RootIno, "f"), make([]byte, 1<<20)
		for i := range int64(blocks) {
			a.put(f, block, i<<20)
		}
		began := time.Now()
		attr, err := b.fs.Stat(t.Context(), "/f")
		if took := time.Since(began); err != nil || attr.Size != blocks<<20 || took > 15*time.Second {
			t.Errorf("the reader got the size %d after %v: %v", attr.Size, took, err)
		}
	})
}

func TestBadLinksAreNamed(t *testing.T) {
	onPaths(t, Options{Masters: 3, ChunkServers: 3}, func(t *testing.T, c *Cluster, p *paths) {
		u := p.mount(t, c, "anna")
		p.fail("anna", "chunk-1", pathLate)
		p.fail("*", "master-2", pathLossy)
		p.fail("*", "master-3", pathLossy)
		f := u.file(dfs.RootIno, "f")
		for range 35 {
			u.syncs(f, content(1, 20_000), 0)
			time.Sleep(time.Second)
		}
		c.names("chunk server chunk-1") // as slow, or as unreachable if a probe queues behind the appends
		c.names("MASTER_SLOW", "late")
	})
}
