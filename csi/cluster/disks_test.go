package cluster

import (
	"fmt"
	"log/slog"
	"testing"

	"dfs/internal/mountinfo"
)

func TestPodSeesThatItsDiskIsNotMounted(t *testing.T) {
	d, dir := daemon{stateDir: t.TempDir(), zoneFile: "/tmp/zone", release: release{logger: slog.New(slog.DiscardHandler)}}, t.TempDir()
	for i, c := range []struct {
		mount             string
		unmounted, system int
	}{{"8:1 /srv/b/chunk", 0, 1}, {"8:16 /chunk", 0, 0}, {"8:1 /srv/b/chunk", 1, 1}, {"8:1 /srv/b/chunk", 1, 1}, {"8:32 /chunk", 0, 0}} {
		table := mountinfo.ParseTable(fmt.Sprintf("1 0 8:1 /var/lib/kubelet/x /tmp rw - ext4 a rw\n2 0 %s %s rw - ext4 b rw", c.mount, dir))
		if unmounted, system := d.inspectDisks(table, []string{dir}, "dfs.json"); len(unmounted) != c.unmounted || len(system) != c.system {
			t.Errorf("start %d on %s: unmounted %v, on the system disk %v", i, c.mount, unmounted, system)
		}
	}
}
