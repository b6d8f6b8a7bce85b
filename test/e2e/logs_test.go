package e2e

import (
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func (c *cluster) printLogs(t *testing.T) {
	paths, _ := filepath.Glob(filepath.Join(c.dir, "*.log"))
	for _, path := range paths {
		t.Logf("%s:\n%s", filepath.Base(path), lastLines(path, 25))
	}
}

// printTrouble is printLogs for a cluster with hundreds of mounts: it prints the last warnings and errors since a time.
func (c *cluster) printTrouble(t *testing.T, since time.Time) {
	paths, _ := filepath.Glob(filepath.Join(c.dir, "*.log"))
	for _, path := range paths {
		lines := slices.DeleteFunc(strings.Split(lastLines(path, 10_000), "\n"), func(line string) bool {
			stamp, rest, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			at, err := time.Parse(time.RFC3339, stamp)
			return err == nil && (at.Before(since) || strings.HasPrefix(rest, "level=INFO"))
		})
		if len(lines) > 0 {
			t.Logf("%s:\n%s", filepath.Base(path), strings.Join(lines[max(0, len(lines)-25):], "\n"))
		}
	}
}

// logStacks returns a function that logs where the mounts at some folders wait.
func logStacks(t *testing.T, dirs ...string) func() {
	var mu sync.Mutex
	t.Cleanup(mu.Lock) // a test that has ended cannot log
	return func() {
		if !mu.TryLock() {
			return
		}
		defer mu.Unlock()
		for _, dir := range dirs {
			t.Logf("a call is stuck; %s waits in:\n%s", filepath.Base(dir), stacks(dir+".log"))
		}
	}
}

var ownFrame = regexp.MustCompile(`\tdfs/\S+\s+\S+/(\w+/\w+\.go:\d+)`)

// stacks returns a line for each goroutine of the program with a log that is at work.
func stacks(log string) string {
	found := adminLine.FindStringSubmatch(lastLines(log, 10_000))
	if found == nil {
		return "the log has no admin address"
	}
	resp, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + found[1] + "/debug/pprof/goroutine?debug=1")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // a part helps too
	var lines []string
	for stack := range strings.SplitSeq(string(text), "\n\n") {
		var places []string
		for _, frame := range ownFrame.FindAllStringSubmatch(stack, -1) {
			places = append(places, frame[1])
		}
		if len(places) > 2 { // an idle loop has fewer
			lines = append(lines, strings.Join(places, " "))
		}
	}
	return strings.Join(lines, "\n")
}
