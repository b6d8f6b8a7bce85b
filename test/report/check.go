package main

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// excuse begins the only reason for which a test function may skip.
const excuse = "this machine lacks "

var testName = regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`)

// testFunctions finds tests, fuzz targets and examples with an output. It reads the source and ignores build tags,
// because "go test -list" would miss just the tests that no run builds.
func testFunctions(root fs.FS) (tests []test, err error) {
	err = fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || d.Name()[0] == '.'):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
		if err != nil {
			return err
		}
		pkg := path.Join("dfs", path.Dir(name))
		for _, d := range file.Decls {
			if f, is := d.(*ast.FuncDecl); is && f.Recv == nil && f.Name.Name != "TestMain" && testName.MatchString(f.Name.Name) {
				tests = append(tests, test{pkg, f.Name.Name})
			}
		}
		for _, e := range doc.Examples(file) {
			if e.Output != "" || e.EmptyOutput {
				tests = append(tests, test{pkg, "Example" + e.Name})
			}
		}
		return nil
	})
	return tests, err
}

// check names each declared test that has not run.
func (r results) check(declared []test, out io.Writer) error {
	ran, missing := 0, 0
	for _, t := range declared {
		switch got := r[t]; {
		case got.action == "pass" || got.action == "fail":
			ran++
		case strings.Contains(got.reason, excuse):
			fmt.Fprintln(out, "skipped:", t, got.reason)
		default:
			missing++
			fmt.Fprintln(out, "DID NOT RUN:", t, got.reason)
		}
	}
	fmt.Fprintf(out, "%d of %d test functions have run\n", ran, len(declared))
	if missing > 0 {
		return fmt.Errorf("%d test functions did not run; a test may skip only with the reason %q", missing, excuse+"...")
	}
	return nil
}
