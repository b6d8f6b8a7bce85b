package locks

import (
	"testing"

	"dfs"
)

func TestInheritedLossEndsOnlyWithItsKindOfUnlock(t *testing.T) {
	whole := func(kind dfs.LockKind) dfs.Lock { return dfs.Lock{Kind: kind, File: 7, End: dfs.LockEnd} }
	for kind, other := range map[dfs.LockKind]dfs.LockKind{dfs.LockFile: dfs.LockBytes, dfs.LockBytes: dfs.LockFile} {
		var first, second, third Lost // processes of a mount
		first.Add(dfs.Locks{whole(kind)})
		second.Inherit(7, first.Flags())
		third.Inherit(7, second.Flags())
		if third.Unlock(&Change{Lock: whole(other)}); !third.Through(7) {
			t.Errorf("an unlock of kind %d has ended a loss of kind %d", other, kind)
		}
		if third.Unlock(&Change{Lock: whole(kind)}); third.Flags() != 0 {
			t.Errorf("a loss of kind %d has outlasted its unlock", kind)
		}
	}
}
