package command

import (
	"os"
	"path"
	"strings"

	"dfs/internal/cli"
	"dfs/internal/exclude"
	"dfs/internal/input"
)

// An exclude that repeats the path of the copy's top matches nothing. So a secret would be copied, or a file deleted.

// RefuseTopIn fails for such a pattern where the top cannot be looked at. what names the argument with the top.
func RefuseTopIn(patterns [][]byte, top, what string) error {
	for _, p := range patterns {
		if below, is := strings.CutPrefix(string(p), path.Clean("/"+top)+"/"); is && !exclude.Matches(patterns, "/"+below) {
			return cli.Usagef("cannot exclude %q alone: a path begins at the folder of %s, so write %q", p, what, "/"+below)
		}
	}
	return nil
}

// RefuseFullPaths fails for a pattern that names a file by its path on this machine.
func RefuseFullPaths(patterns [][]byte, top string) error {
	exists := func(name string) bool { _, err := os.Lstat(name); return err == nil }
	top, err := input.Path(top)
	for _, p := range patterns {
		if below, is := strings.CutPrefix(string(p), top+"/"); is && err == nil && exists(string(p)) && !exists(top+string(p)) {
			return cli.Usagef("cannot exclude %q: a path begins at the top of the copy, so write %q", p, "/"+below)
		}
	}
	return err
}
