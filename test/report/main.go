// Command report reads the output of "go test -json" for scripts/test.
//
//	report show            prints what go test would print for the events on standard input
//	report times FILE...   prints the slowest tests
//	report check FILE...   fails unless each test function below the working folder has run
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if slices.Equal(args, []string{"show"}) {
		return results{}.read(os.Stdin, os.Stdout)
	}
	if len(args) < 2 || args[0] != "times" && args[0] != "check" {
		return errors.New("want show, times FILE... or check FILE")
	}
	all := results{}
	for _, name := range args[1:] {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		if err := errors.Join(all.read(f, io.Discard), f.Close()); err != nil {
			return err
		}
	}
	if args[0] == "times" {
		all.printSlowest(os.Stdout)
		return nil
	}
	declared, err := testFunctions(os.DirFS("."))
	if err != nil {
		return err
	}
	return all.check(declared, os.Stdout)
}

// test names a test function, or with an empty name its package.
type test struct{ pkg, name string }

func (t test) String() string { return t.pkg + " " + t.name }

// result is how a test function has ended.
type result struct {
	action  string // pass, fail or skip
	seconds float64
	reason  string // of a skip
}

type results map[test]result

// event is a line of "go test -json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// read adds the results of a run. It prints the output of each test that fails or never ends, and a line for each package.
func (r results) read(in io.Reader, out io.Writer) error {
	said := map[test][]byte{}
	flush := func(t test) {
		fmt.Fprintf(out, "%s", said[t])
		delete(said, t)
	}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		t := test{e.Package, e.Test}
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			if !strings.HasPrefix(e.Output, "=== ") && e.Output != "PASS\n" {
				said[t] = append(said[t], e.Output...)
			}
		case "pass", "fail", "skip":
			if t.name == "" && e.Action == "fail" { // a panic or a timeout leaves tests without a result
				for other := range said {
					if other.pkg == t.pkg && other != t {
						flush(other)
					}
				}
			}
			r.note(t, e, said[t])
			if e.Action == "fail" || t.name == "" && e.Action == "pass" {
				said[t] = withCauseLast(said[t])
				flush(t)
			}
			delete(said, t)
		}
	}
	return lines.Err()
}

// withCauseLast repeats what the logs of the daemons have pushed out of sight: the first and the last lines before them.
func withCauseLast(said []byte) []byte {
	const screen, first, last = 50, 3, 6
	lines := slices.Collect(bytes.Lines(said))
	if len(lines) <= screen {
		return said
	}
	verdict := len(lines) - 1
	own := lines[:verdict]
	if logs := slices.IndexFunc(own, func(line []byte) bool { return bytes.HasSuffix(line, []byte(".log:\n")) }); logs > 0 {
		own = own[:logs]
	}
	if len(own) > first+last {
		own = slices.Concat(own[:first], own[len(own)-last:])
	}
	return bytes.Join(slices.Concat(lines[:verdict], [][]byte{[]byte("    the test's own first and last lines:\n")}, own, lines[verdict:]), nil)
}

// note keeps the result of a test function. If several runs have it, a failure counts most and a skip least.
func (r results) note(t test, e event, said []byte) {
	switch before := r[t].action; {
	case t.name == "" || strings.Contains(t.name, "/") || before == "fail":
	case e.Action != "skip":
		r[t] = result{action: e.Action, seconds: e.Elapsed}
	case before == "":
		reason, _, _ := strings.Cut(string(said), "--- SKIP")
		r[t] = result{action: e.Action, reason: strings.TrimSpace(reason)}
	}
}

// printSlowest ends with the failed tests, whose output may be far above.
func (r results) printSlowest(out io.Writer) {
	const shown = 30
	tests := slices.SortedFunc(maps.Keys(r), func(a, b test) int { return cmp.Compare(r[b].seconds, r[a].seconds) })
	for _, t := range tests[:min(len(tests), shown)] {
		fmt.Fprintf(out, "%6.0f s  %s\n", r[t].seconds, t)
	}
	for _, t := range tests {
		if r[t].action == "fail" {
			fmt.Fprintln(out, "FAILED:", t)
		}
	}
}
