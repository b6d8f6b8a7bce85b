package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMasterWithADamagedLogEndsAndRefills(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, options{masters: 3})
	master := c.masters[1]
	logs, err := filepath.Glob(filepath.Join(c.data("master-2"), "raft", "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("no segment of the Raft log: %v", err)
	}
	f, err := os.OpenFile(logs[0], os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("damage"), 4096+8) // the checksum of the first record
	must(t, errors.Join(err, f.Close()))
	if out, code := c.admin(t, "check"); code == 0 || !strings.Contains(out, "master-2 is damaged") {
		t.Errorf("dfs check ends with %d: %s", code, out)
	}
	must(t, eventually(healthyTimeout, "the refill", func() error {
		if !master.alive() {
			must(t, master.start())
		}
		if out, _ := c.admin(t, "status"); !strings.Contains(out, "master-2 was") {
			return fmt.Errorf("dfs status says: %s", out)
		}
		return nil
	}))
	if out, code := c.admin(t, "check"); code != 0 {
		t.Errorf("after the refill dfs check ends with %d: %s", code, out)
	}
}
