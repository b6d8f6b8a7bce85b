package calls

import "testing"

// The program must agree with itself on the machine's own file system.
func TestRandomProgramAgreesOnALocalFolder(t *testing.T) {
	dir := t.TempDir()
	Random(t, Folders{A: dir, B: dir, Judge: t.TempDir()}, 1, 3000)
}
