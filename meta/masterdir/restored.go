package masterdir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"dfs"
	"dfs/internal/disk"
	"dfs/rpc"
)

// A master from a backup leads at once. Beside the masters of the same cluster it would be a second leader, and the
// cluster would lose what one of the two takes. So it looks for them before its first start.

// RestoredFile has the addresses at which the cluster may have masters, one in each line. The first start removes it.
const (
	RestoredFile     = "restored"
	restoredBytesMax = 1 << 20
)

// ErrClusterLives ends a restored master before it serves.
var ErrClusterLives = errors.New(`this master is from a backup, and would lose files beside the cluster.
To add a master to that cluster, empty this folder and join with a token.
To go back to the backup, stop all other masters first`)

func noteRestored(dir string, addrs []string) error {
	slices.Sort(addrs)
	return disk.WriteFile(disk.OS(), filepath.Join(dir, RestoredFile), []byte(strings.Join(slices.Compact(addrs), "\n")+"\n"))
}

// CheckAlone fails with ErrClusterLives if the folder is newly restored, and another master of its cluster answers.
func CheckAlone(ctx context.Context, d disk.FS, dir string, dial rpc.Dialer, cluster dfs.ClusterID, own string) error {
	name := filepath.Join(dir, RestoredFile)
	b, err := disk.ReadFile(d, name, restoredBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	addrs := strings.Fields(string(b))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() {
			if addr == own || rpc.ClusterAt(ctx, dial, addr) != cluster {
				addrs[i] = ""
			}
		})
	}
	asking.Wait()
	if live := slices.DeleteFunc(addrs, func(addr string) bool { return addr == "" }); len(live) > 0 {
		return fmt.Errorf("a master of the same cluster answers at %s: %w", strings.Join(live, ", "), ErrClusterLives)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return d.Remove(name)
}
