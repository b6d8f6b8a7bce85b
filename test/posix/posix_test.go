package posix

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMain(m *testing.M) {
	if !ServeLocker() {
		m.Run() // the process ends with its result
	}
}

// TestSuiteHoldsOnLocalFileSystem checks the suite itself, on a file system that must pass it. test/e2e runs it on a mount.
func TestSuiteHoldsOnLocalFileSystem(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Chmod(filepath.Dir(dir), 0o755)) // other users have to get there
	Run(t, dir)
}
