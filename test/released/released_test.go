// Package released tests that programs written against the Go packages of a release still
// compile. Its testdata has a folder for each release, and for the first version that wrote a format
// (without API and surface):
//
//   - NAME.api.gz is what a Go package exported, as `apidiff -w` writes it; a "-" in NAME stands for "/";
//   - surface has a line for each command, flag, JSON field and metric;
//   - data.tar.gz is the folder of a cluster after a kill -9 of all its processes, with fsyncs that
//     the masters had not heard of, and manifest is what a mount of it shows. The manifest also has
//     the snapshots, the trash and the quotas;
//   - objects has a line for each S3 request: its target, and after tabs what the answer must contain;
//   - next.sh runs in the mount afterwards, and uses what a mount does not show.
//
// Nothing in a manifest may expire. So it has only snapshots with names, and the trash keeps files for
// 100 years.
//
// All but NAME.api.gz are for TestReleasedDataAndCommands in test/e2e, because it needs root and a mount.
package released

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestReleasedGoPackagesAreCompatible(t *testing.T) {
	files, err := filepath.Glob("testdata/*/*.api.gz")
	if err != nil || len(files) == 0 {
		t.Fatalf("no exported names of a release: %v", err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".api.gz")
		t.Run(filepath.Base(filepath.Dir(file))+"/"+name, func(t *testing.T) {
			t.Parallel()
			pkg := "dfs"
			if name != "dfs" {
				pkg += "/" + strings.ReplaceAll(name, "-", "/")
			}
			cmd := exec.Command("go", "run", "-modfile=scripts/tools.mod", "golang.org/x/exp/cmd/apidiff", "-incompatible", unzip(t, file), pkg)
			cmd.Dir = filepath.Join("..", "..")
			cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as the release was built; the race detector's run sets 1
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			changes, err := cmd.Output()
			if err != nil {
				t.Fatalf("apidiff: %v\n%s", err, stderr.Bytes())
			}
			if len(changes) > 0 {
				t.Errorf("programs that use package %s may not compile any more:\n%s", pkg, changes)
			}
		})
	}
}

// unzip returns the path of a file with the unpacked bytes.
func unzip(t *testing.T, name string) string {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	out := filepath.Join(t.TempDir(), "api")
	if err := os.WriteFile(out, data, 0o644); err != nil {
		t.Fatal(err)
	}
	return out
}
