package history

import (
	"os"
	"strings"

	"dfs"
	"dfs/internal/cli"
)

// shortPaths gives paths in JSON the short names of hidden folders, because scripts for 0.2.0 expect those. A path keeps
// the long name where the short one leads elsewhere. The map has the folders that were looked at.
type shortPaths map[string]string

// of returns a path, and its bytes if it is not UTF-8.
func (s shortPaths) of(path string) (string, []byte) {
	for long, short := range map[string]string{dfs.SnapshotsLongName: dfs.SnapshotsName, dfs.TrashLongName: dfs.TrashName} {
		if above, below, is := strings.Cut(path, "/"+long+"/"); is {
			path = s.choose(above+"/"+long, above+"/"+short) + "/" + below
		}
	}
	return path, cli.Bytes(path)
}

func (s shortPaths) choose(long, short string) string {
	if s[long] == "" {
		s[long] = long
		a, errLong := os.Lstat(long)
		if b, err := os.Lstat(short); errLong == nil && err == nil && os.SameFile(a, b) {
			s[long] = short
		}
	}
	return s[long]
}
