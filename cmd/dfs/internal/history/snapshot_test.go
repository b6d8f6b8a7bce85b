package history

import (
	"strings"
	"testing"
	"time"

	"dfs/proto/adminpb"
)

func TestRepeatedRestoreDoesNotPickItsUndoSnapshot(t *testing.T) {
	const undo = "before-restore-2020-01-02T17:31:40.000Z"
	at := func(second int) int64 { return time.Date(2020, 1, 2, 17, 31, second, 0, time.UTC).UnixNano() }
	list := []*adminpb.Snapshot{{Name: "good", TimeNanos: at(5)}, {Name: undo, TimeNanos: at(40)}}
	for when, want := range map[string]string{"2020-01-02T17:31Z": "good", "2020-01-02T17:32Z": undo, undo: undo} {
		if got, err := pickSnapshot(list, when, false); err != nil || got.Name != want {
			t.Errorf("--at %s picks %q, %v; want %q", when, got.GetName(), err, want)
		}
	}
}

func TestNameOfASnapshotWinsOverAnotherTimeWithAWarning(t *testing.T) {
	at := func(minute int) int64 { return time.Date(2020, 1, 2, 14, minute, 1, 123456789, time.UTC).UnixNano() }
	const honest, late = "2020-01-02T14:00:00Z", "2020-01-02T14:05Z"
	list := []*adminpb.Snapshot{{Name: honest, TimeNanos: at(0)}, {Name: late, TimeNanos: at(30)}, {Name: "2h", TimeNanos: at(30) + 1}}
	for when, want := range map[string]string{honest: honest, late: late, "2h": "2h", "@" + late: honest, "@2020-01-02T14:30:01.123456789Z": late} {
		var said strings.Builder
		warnOfName(&said, list, when)
		if got, err := pickSnapshot(list, when, false); got.GetName() != want || (said.Len() > 0) != (when == late || when == "2h") {
			t.Errorf("--at %s picks %q, %v, and says %q; want %q", when, got.GetName(), err, said.String(), want)
		}
	}
}
