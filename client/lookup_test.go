package client_test

import (
	"errors"
	"testing"
	"time"

	"dfs"
)

// A commit or a failover that overtakes the reply makes the client ask for the attributes again.
func TestLookupOfAFileThatIsFreedMeanwhileIsNotStale(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs := c.dial()
		write := func() error { return fs.WriteFile(bg, root, "/f", []byte("text"), 0o644) }
		if err := write(); err != nil {
			t.Fatal(err)
		}
		c.master.slowAttr.Store(new(func() {
			if err := errors.Join(write(), fs.Sync(bg), fs.Unlink(bg, root, dfs.RootIno, "f"), fs.Sync(bg)); err != nil {
				t.Error(err)
			}
			time.Sleep(1500 * time.Millisecond) // until the leader has freed it
		}))
		if _, err := fs.Lookup(bg, dfs.Cred{}, dfs.RootIno, "f"); !errors.Is(err, dfs.ENOENT) {
			t.Errorf("got %v, want ENOENT", err)
		}
	})
}

func TestLookupEndsIfItsFileIsFreedEachTime(t *testing.T) {
	withCluster(t, clusterOptions{}, func(t *testing.T, c *cluster) {
		fs, left := c.dial(), 20
		write := func() error { return errors.Join(fs.WriteFile(bg, root, "/f", []byte("text"), 0o644), fs.Sync(bg)) }
		var replace func()
		replace = func() {
			if err := errors.Join(write(), fs.Unlink(bg, root, dfs.RootIno, "f"), write()); err != nil {
				t.Error(err)
			}
			time.Sleep(1500 * time.Millisecond)
			if left--; left > 0 {
				c.master.slowAttr.Store(&replace)
			}
		}
		replace()
		if _, err := fs.Lookup(bg, dfs.Cred{}, dfs.RootIno, "f"); left == 0 {
			t.Errorf("it has gone on until the file stayed: %v", err)
		}
	})
}
