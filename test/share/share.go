// Package share lets a slow family of tests run only a share of its members. The commit chooses the share, so the
// commits of a day run all members between them.
//
// scripts/test sets TEST_SHARE to a number from the commit. Without that variable all members run.
package share

import (
	"os"
	"strconv"
	"testing"
)

// Variable is the name of the environment variable with the number that chooses the share.
const Variable = "TEST_SHARE"

// Number returns the number that chooses the share. set is false if all members run.
func Number(t testing.TB) (n uint64, set bool) {
	t.Helper()
	text := os.Getenv(Variable)
	if text == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s=%q: want a whole number", Variable, text)
	}
	return n, true
}

// OneIn skips the test, which is member i of its family, unless it is in the share. Of any n members in a row, one is.
func OneIn(t testing.TB, n, i int) {
	t.Helper()
	if chosen, set := Number(t); set && chosen%uint64(n) != uint64(i%n) {
		t.Skipf("not in the share of %s=%d: scripts/test long runs all", Variable, chosen)
	}
}
