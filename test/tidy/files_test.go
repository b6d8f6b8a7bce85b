package tidy

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// Each file that a document names, such as `meta/rename.go`, must exist.
func TestFilesInDocumentsExist(t *testing.T) {
	quoted := regexp.MustCompile("`([a-z][a-z0-9_-]*(?:/[A-Za-z0-9_.-]+)+\\.(?:go|proto|md|txt|mod))`")
	for _, name := range documents(t) {
		if strings.HasPrefix(name, "docs/adr/") {
			continue // they describe the code of their time
		}
		for _, m := range quoted.FindAllStringSubmatch(text(t, name), -1) {
			if !exists(m[1]) {
				t.Errorf("%s names %s, which is not there", name, m[1])
			}
		}
	}
}

// Each test that a document names must exist.
func TestTestsInDocumentsExist(t *testing.T) {
	tests := map[string]bool{}
	each(t, func(s *source) {
		if s.test {
			for name := range s.ast.Scope.Objects { //nolint:staticcheck // documents name top-level tests only
				tests[name] = true
			}
		}
	})
	named := regexp.MustCompile(`\b(?:Test|Fuzz|Benchmark)[A-Z]\w+`)
	for _, name := range documents(t) {
		for _, test := range named.FindAllString(text(t, name), -1) {
			if !tests[test] {
				t.Errorf("%s names %s, and there is no such test", name, test)
			}
		}
	}
}

func documents(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(slices.Clone(allFiles(t)), func(name string) bool { return !strings.HasSuffix(name, ".md") })
}

func exists(name string) bool {
	_, err := os.Stat(filepath.Join(root, name))
	return err == nil
}

// A path that exists on one machine only does not belong here.
func TestNoPathsOfOneMachine(t *testing.T) {
	local := regexp.MustCompile(`(^|[^\w.$})])/(wo` + `rk|ro` + `ot|ho` + `me/[a-z]+)/`)
	for _, name := range allFiles(t) {
		data := text(t, name)
		if !utf8.ValidString(data) {
			continue
		}
		for i, line := range strings.Split(data, "\n") {
			if m := local.FindString(line); m != "" {
				t.Errorf("%s:%d: %q is a path of one machine", name, i+1, strings.TrimSpace(m))
			}
		}
	}
}

func TestNoConflictIsLeft(t *testing.T) {
	marker := regexp.MustCompile(`(?m)^(<{7}|>{7}) `)
	for _, name := range allFiles(t) {
		if marker.MatchString(text(t, name)) {
			t.Errorf("%s has the marks of a merge that was not finished", name)
		}
	}
}

const fileBytesMax = 1 << 20 // larger files are not source

func TestNoLargeFiles(t *testing.T) {
	for _, name := range allFiles(t) {
		info, err := os.Stat(filepath.Join(root, name))
		if err == nil && info.Size() > fileBytesMax {
			t.Errorf("%s has %d bytes, at most %d", name, info.Size(), fileBytesMax)
		}
	}
}

func TestScriptsStopAtTheFirstError(t *testing.T) {
	found := 0
	for _, name := range allFiles(t) {
		data := text(t, name)
		if !strings.HasPrefix(data, "#!") {
			continue
		}
		found++
		if !strings.HasPrefix(data, "#!/usr/bin/env bash\n") || !strings.Contains(data, "\nset -euo pipefail\n") {
			t.Errorf("%s: want #!/usr/bin/env bash and set -euo pipefail", name)
		}
		if strings.HasPrefix(name, "scripts/") && !strings.Contains(data, "--help") {
			t.Errorf("%s has no --help", name)
		}
		if info, err := os.Stat(filepath.Join(root, name)); err == nil && info.Mode()&0o111 == 0 {
			t.Errorf("%s is not executable", name)
		}
	}
	if found == 0 {
		t.Error("found no scripts")
	}
}
