package calls

import "testing"

// The calls must agree with themselves on the machine's own file system.
func TestCallsAgreeOnALocalFolder(t *testing.T) {
	dir := t.TempDir()
	f := Folders{A: dir, B: dir, Judge: t.TempDir()}
	few := Share{Of: 37}
	t.Run("one writer", func(t *testing.T) { OneWriter(t, f, few) })
	t.Run("random", func(t *testing.T) { Random(t, f, 1, 3000) })
}
