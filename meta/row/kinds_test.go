package row

import "testing"

// A program of a released level would call a further kind damage.
func TestReleasedLevelsGetNoNewKinds(t *testing.T) {
	for level, want := range map[uint32]string{
		7:  "ABCDEFGHIJKLMNOPQRSTUVWXYZfpqrstuwyz",
		12: "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdfghijkpqrstuvwyz",
	} {
		if got := string(Kinds(level)); got != want {
			t.Errorf("level %d has the kinds %s, want %s", level, got, want)
		}
	}
}
