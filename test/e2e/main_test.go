package e2e

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"dfs/internal/daemon/enroll"
	"dfs/test/posix"
)

var (
	full   = flag.Bool("full", false, "the sizes of a large machine")
	cached = flag.Bool("cached", false, "give each mount a disk cache, and no cache of bytes in memory")
	small  = flag.Bool("small", false, "give each mount the smallest caches that its flags allow")
	notify = flag.Bool("notify", false, "give each mount that can write the option notify=/")
	keep   = flag.Bool("keep", false, "keep the folders with logs and data")
	bin    = flag.String("bin", "", "folder with the binaries to test; empty: they are built")
)

// binaries is the folder with the four programs, built once.
var binaries string

func TestMain(m *testing.M) {
	if posix.ServeLocker() {
		return
	}
	flag.Parse()
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M) (int, error) {
	if os.Geteuid() != 0 {
		return 0, fmt.Errorf("these tests mount file systems: run them as root, or run scripts/test quick")
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return 0, fmt.Errorf("no /dev/fuse: load the kernel module fuse (%w)", err)
	}
	// Mounts from other hosts keep their certificates here, not in /etc/dfs.
	certificates, err := os.MkdirTemp("", "dfs-e2e-certificates-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(certificates)
	if err := os.Setenv(enroll.FolderVariable, certificates); err != nil {
		return 0, err
	}
	if binaries = *bin; binaries == "" {
		if binaries, err = os.MkdirTemp("", "dfs-e2e-bin-"); err != nil {
			return 0, err
		}
		defer os.RemoveAll(binaries)
		if err := buildPrograms(); err != nil {
			return 0, err
		}
	}
	races, err := collectRaces()
	if err != nil {
		return 0, err
	}
	code := m.Run()
	shared.stop()
	return code, races()
}

func buildPrograms() error {
	line := []string{"go", "-C", repository(), "build", "-buildvcs=false", "-o", binaries}
	if *racePrograms {
		line = slices.Concat([]string{"env", "CGO_ENABLED=1"}, line, []string{"-race", "-tags", "pebblegozstd"})
	}
	return runLine(append(line, "./cmd/..."))
}

// repository is the root of this module.
func repository() string {
	dir, err := os.Getwd()
	if err != nil {
		return "."
	}
	return filepath.Dir(filepath.Dir(dir))
}
