package cluster

import (
	"context"
	"testing"

	"dfs"
	"dfs/client"
	"dfs/internal/receipt"
)

// The process answers the second part of a direct append, and dies before the first.
func TestPartsOfAnAppendKeepTheirOrderOverATakeover(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		s := newSuccession(t, c)
		f, _, err := s.fs.Create(t.Context(), root, dfs.RootIno, "f", 0o644, oRDWR)
		c.ok(err)
		f.SetHandle(1)
		part := func(request uint64, text string, overtaken int64) {
			r := s.estate.Receipts().Begin(request)
			defer s.estate.Receipts().End(request)
			r.KeepAsPart()
			c.ok(errorOf(f.WriteWith(context.WithValue(t.Context(), receipt.Key{}, r), []byte(text), 0, client.WriteOptions{Append: true, Direct: true, Overtaken: overtaken})))
		}
		part(4, "second", 0)
		f = s.next([]client.Adopted{{Ino: f.Ino(), Flags: oRDWR, Cred: root, Lost: true, Handle: 1}})()[0]
		part(2, "first ", s.estate.Receipts().Parts(f.Ino())[4])
		user{t, "B", c.Client()}.reads("/f", []byte("first second"))
	})
}
