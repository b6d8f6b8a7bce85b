package lookups

import "testing"

func TestKernelKnowsAnInodeUntilAllLookupsAreForgotten(t *testing.T) {
	var l Table
	const ino = 7
	for i, name := range []string{"db", "db" + walIndexSuffix, "db"} {
		if again := l.Add(ino, name); again != (i > 0) {
			t.Errorf("after %d lookups: known %v", i, again)
		}
		if k := l.Of(ino); k.Times() != uint64(i+1) || k.WALIndex() != (i > 0) {
			t.Errorf("after %d times: %d, index of a log %v", i+1, k.Times(), k.WALIndex())
		}
	}
	l.Forgotten(ino, 2)
	if k := l.Of(ino); k.Times() != 1 || !k.WALIndex() {
		t.Errorf("one is left: %d, index of a log %v", k.Times(), k.WALIndex())
	}
	l.Forgotten(ino, 5) // also lookups by an earlier process
	if k := l.Of(ino); k != 0 {
		t.Errorf("all is forgotten: %d", k)
	}
}
