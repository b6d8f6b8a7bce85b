// Package calls makes the same system calls on two mounts of one file system and on ext4, and compares the results.
//
// It knows only paths. The tests in test/e2e give it the mounts.
package calls

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// Folders is where the calls are made.
type Folders struct {
	A, B  string // one folder on two mounts
	Judge string // an empty folder on ext4

	// Stuck runs while a call of the random program takes very long. It may be nil.
	Stuck func()
}

// below makes a folder of a name in each.
func (f Folders) below(t *testing.T, name string) Folders {
	t.Helper()
	sub := Folders{filepath.Join(f.A, name), filepath.Join(f.B, name), filepath.Join(f.Judge, name), f.Stuck}
	must(t, os.Mkdir(sub.A, 0o755))
	must(t, os.Mkdir(sub.Judge, 0o755))
	return sub
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fill puts bytes into p, which the seed decides.
func fill(p []byte, seed uint64) {
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)}).Read(p)
}

// firstDifference returns the first offset at which two files differ, or -1.
func firstDifference(a, b []byte) int {
	if string(a) == string(b) {
		return -1
	}
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	return i
}
