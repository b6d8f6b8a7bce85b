package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"dfs/meta"
)

func TestLongReadsStopPayingForDeletedRows(t *testing.T) {
	s, rows := mustOpen(t, t.TempDir()), map[string]string{}
	defer mustClose(t, s)
	for index, value := range []string{"there", ""} {
		for i := range 20_000 {
			rows[fmt.Sprint("k", i)] = value
		}
		rows["k5"] = "stays"
		put(t, s, uint64(index+1), rows)
	}
	for began, steps := time.Now(), skippedMin; steps >= skippedMin; {
		err := s.Frozen(func(r meta.Reader, _ Position) error {
			if found, _, err := scan(r, "k", "l"); len(found) != 1 {
				return fmt.Errorf("%d rows: %v", len(found), err)
			}
			plain := &reader{src: r.(*frozen).snapshot, passed: func(it *pebble.Iterator, _, _ []byte) { steps = it.Stats().ForwardStepCount[pebble.InternalIterCall] }}
			_, _, err := scan(plain, "k", "l")
			return err
		})
		if err != nil || time.Since(began) > 2*time.Minute {
			t.Fatalf("a scan takes %d steps: %v", steps, err)
		}
	}
}
