package loss

import (
	"testing"

	"dfs"
)

func TestLedgerIsBoundedAndSaysWhenItForgets(t *testing.T) {
	var l Ledger
	for ino := range dfs.Ino(Max + 2) {
		if whole := l.Add(nil, ino, dfs.EIO, false); whole != (ino < Max) {
			t.Fatalf("whole is %v after %d losses", whole, ino)
		}
	}
	if n := l.size.Load(); n != Max || l.Take(Max+1) == nil || l.Take(Max+1) != nil {
		t.Errorf("%d losses are kept, or the last is not reported exactly once", n)
	}
}
