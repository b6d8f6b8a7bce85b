package chunk

import (
	"testing"
	"time"
)

func TestOnlyAFastDiskGetsDirectWrites(t *testing.T) {
	var d directWrites
	now := time.Unix(1, 0)
	write := func(took time.Duration) (direct int) {
		for range 1000 {
			if d.pay(now) {
				direct++
				d.note(now, now.Add(took))
			}
			now = now.Add(took)
		}
		return direct
	}
	if n := write(time.Millisecond); n != 1000 {
		t.Errorf("a fast disk got %d of 1000 direct writes", n)
	}
	if n := write(20 * time.Millisecond); n > 2*directRound {
		t.Errorf("a slow disk got %d direct writes", n)
	}
	now = now.Add(directPause)
	if n := write(time.Millisecond); n != 1000 {
		t.Errorf("a disk that is fast again got %d of 1000 direct writes", n)
	}
}
