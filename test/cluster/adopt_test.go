package cluster

import (
	"log/slog"
	"strings"
	"testing"

	"dfs"
	"dfs/client"
)

func TestTakeoverLogsOnlyWhatIsLost(t *testing.T) {
	inMemory(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		u := user{t, "A", c.Client()}
		ino := u.create(dfs.RootIno, "f")
		c.ok(u.fs.Sync(t.Context()))
		for _, synced := range []bool{true, false} {
			var log strings.Builder
			cfg := c.clientConfig(healthyTimeout)
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			fs, err := client.Dial(t.Context(), cfg)
			c.ok(err)
			opens := []client.Adopted{{Ino: ino, Flags: oRDWR, Cred: root, Lost: true, Locked: true, Synced: synced}}
			files, err := fs.Adopt(t.Context(), opens)
			c.ok(err)
			fs.Reopen(t.Context(), opens, files)
			u.want("fsync", files[0].Fsync(t.Context(), false), dfs.EIO)
			files[0].Release()
			_ = fs.Close() // it may report the loss again
			is(u, "the log names locks", strings.Contains(log.String(), "the locks of a file ended"), true)
			is(u, "the log names writes", strings.Contains(log.String(), "writes are lost"), !synced)
		}
	})
}
