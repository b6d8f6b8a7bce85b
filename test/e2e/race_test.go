package e2e

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

var racePrograms = flag.Bool("race.programs", false, "build the daemons and dfs-mount with the race detector, and fail on its reports")

// collectRaces has all programs write the reports of the race detector into a folder. Their exit codes would not do,
// because tests kill them. reports returns what they wrote, and removes the folder.
func collectRaces() (reports func() error, err error) {
	dir, err := os.MkdirTemp("", "dfs-e2e-races-")
	if err != nil {
		return nil, err
	}
	reports = func() error {
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		for _, name := range names {
			text, unread := os.ReadFile(name)
			err = errors.Join(err, unread, fmt.Errorf("a program has a data race:\n%.20000s", text))
		}
		return errors.Join(err, os.RemoveAll(dir))
	}
	// The daemons run as another user.
	return reports, errors.Join(os.Chmod(dir, os.ModeSticky|0o777), os.Setenv("GORACE", "atexit_sleep_ms=0 log_path="+filepath.Join(dir, "race")))
}
