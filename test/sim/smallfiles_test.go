package sim

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"dfs/internal/disk"
)

// A daemon needs its identity and its keys to start. Damage in these small files must not take its folder away.
func TestDaemonsMendTheirIdentitiesAndKeys(t *testing.T) {
	inBubble(t, 1, func(b *badDay) {
		b.secured = true
		b.live(3, func() {
			for d, names := range map[*daemon][]string{
				b.inRole("follower", nil): {"identity", "certificate.pem", "authority.pem"},
				b.inRole("server", nil):   {"dfs.json", "certificate.pem"},
			} {
				for _, name := range names {
					for _, percent := range []int{15, 55, 90} {
						flipAndRestart(b, d, "/data/"+name, percent)
					}
					flipAndRestart(b, d, "/data/"+name+disk.SpareSuffix, 50)
				}
			}
		})
	})
}

func flipAndRestart(b *badDay, d *daemon, name string, percent int) {
	time.Sleep(time.Second)
	mem := b.supervisor.diskOf(d)
	want, err := disk.ReadFile(mem, name, 1<<20)
	err = errors.Join(err, mem.Flip(name, int64(len(want)*percent/100), 1))
	b.supervisor.restart(d, nil)
	if got, _ := disk.ReadFile(b.supervisor.diskOf(d), name, 1<<20); err != nil || !bytes.Equal(got, want) || !b.supervisor.serves(d) {
		b.failf("%s has not mended a bit at %d %% of %s: %v", d.name, percent, name, err)
	}
}
