package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// TestGroupsSplitBesideOlderPrograms upgrades only the masters and one chunk server of a cluster. Then its groups split
// twice and move, while programs work on an older mount. See scripts/upgrade-test.
func TestGroupsSplitBesideOlderPrograms(t *testing.T) {
	this := binaries
	_, upgrade := beginWithOld(t)
	c := newCluster(t, options{chunks: 5, noToken: true})
	m := c.mount(t)
	const files = 20
	for i := range files { // each session leaves a chunk
		short := c.mount(t)
		must(t, writeSynced(fmt.Sprint(short.dir, "/", i), fmt.Append(nil, "file ", i)))
		must(t, short.remove())
	}
	upgrade()
	l := startWork(t, m.dir)
	for _, p := range c.all()[:len(c.masters)+1] {
		c.renew(t, p, this)
	}
	for _, groups := range []int{512, 1024} {
		c.says(t, 0, "", "config", "set", fmt.Sprint("placement-groups=", groups))
		must(t, eventually(5*time.Minute, "the split and its moves", func() error {
			var s struct {
				Groups []struct{ Total, Misplaced int } `json:"placement_groups"`
			}
			out, _ := c.admin(t, "status", "-o", "json")
			if err := json.Unmarshal([]byte(out), &s); err != nil || len(s.Groups) != 1 || s.Groups[0].Total != groups || s.Groups[0].Misplaced > 0 {
				return fmt.Errorf("groups: %+v, %v", s.Groups, err)
			}
			return nil
		}))
		l.goesOn(t)
	}
	l.finish(t)
	must(t, c.waitHealthy(healthyTimeout))
	if log := lastLines(c.leader(t).log, 10000); !strings.Contains(log, "placement groups have moved") {
		t.Error("no data has moved")
	}
	for _, dir := range []string{m.dir, c.mount(t).dir} {
		l.check(t, dir)
		for i := range files {
			if got, err := os.ReadFile(fmt.Sprint(dir, "/", i)); err != nil || string(got) != fmt.Sprint("file ", i) {
				t.Errorf("file %d has %q: %v", i, got, err)
			}
		}
	}
	c.allowed(t, "check")
}
