package client_test

import (
	"testing"

	"dfs/client"
)

func TestStripesOfAFileShareRecordsAndRequests(t *testing.T) {
	const stripe, stripes = 47_008, 20
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		writer := c.dial()
		f := create(t, writer, "x")
		defer f.Release()
		want := make([]byte, (2*stripes-1)*stripe)
		for i := range stripes {
			p := random(stripe, uint64(i))
			copy(want[2*i*stripe:], p)
			writeAt(t, f, p, int64(2*i*stripe))
		}
		if err := f.Fsync(bg, false); err != nil {
			t.Fatal(err)
		}
		// The stripes are in two blocks of the file, and one of them crosses the border.
		if n := writer.Stats().Append.Records; n > 2 {
			t.Errorf("%d stripes took %d records", stripes, n)
		}

		reader := c.dial()
		g := must[*client.File](t)(reader.Open(bg, root, f.Ino(), oRead))
		defer g.Release()
		got := make([]byte, len(want))
		if _, err := g.Read(bg, got, 0); err != nil {
			t.Fatal(err)
		}
		check(t, got, want)
		if n := reader.Stats().Fetched; n > 4 { // a request may be sent to a second server
			t.Errorf("%d stripes took %d requests", stripes, n)
		}
	})
}
