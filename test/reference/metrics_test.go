package reference

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A daemon shows many metrics only in some states, such as a quota in its grace time. So the page comes from the source.
// The metrics that the releases have served show that this search still finds all ways to define one.
func TestReferenceOfMetrics(t *testing.T) {
	found := map[string][]string{}
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != "../.." && (entry.Name()[0] == '.' || entry.Name() == "test"):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		return findMetrics(path, found)
	})
	surfaces, _ := filepath.Glob("../released/testdata/*/surface")
	if err != nil || len(surfaces) == 0 {
		t.Fatalf("%d releases, %v", len(surfaces), err)
	}
	for _, name := range surfaces {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)^metric (dfs_\w+)`).FindAllStringSubmatch(string(text), -1) {
			if found[m[1]] == nil {
				t.Errorf("%s has the metric %s, and the reference does not", name, m[1])
			}
		}
	}
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(found)) {
		rows = append(rows, found[name])
	}
	Page(t, "docs/reference/metrics.md", "# Metrics\n\nEach program serves `/metrics` on its `--admin-listen` address: see [Prometheus](../manual/watch.md#prometheus).\n"+
		Table([]string{"prefix", "served by"}, [][]string{
			{"`dfs_health`, `dfs_cluster_`, `dfs_server_`", "the leader, for the whole cluster"},
			{"`dfs_master_`", "each master"},
			{"`dfs_chunk_`", "each chunk server"},
			{"`dfs_client_`, `dfs_fuse_`", "each mount"},
			{"`dfs_host_`", "the Kubernetes node plugin"},
			{"`dfs_s3_`", "each S3 gateway"},
		})+Table([]string{"metric", "labels", "meaning"}, rows))
}

var (
	word       = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
	filePrefix = regexp.MustCompile(`Subsystem: +"(\w+)"|"dfs_(\w+)_"`)
)

// findMetrics adds a row for each call or literal that has a name and then a sentence. Words behind these are labels.
func findMetrics(path string, found map[string][]string) error {
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), "client_golang/prometheus") {
		return err
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	prefix := filePrefix.FindStringSubmatch(string(text))
	variables := map[string]ast.Expr{}
	ast.Inspect(file, func(node ast.Node) bool {
		var parts []ast.Expr
		switch n := node.(type) {
		case *ast.AssignStmt:
			if name, ok := n.Lhs[0].(*ast.Ident); ok {
				if value, ok := n.Rhs[0].(*ast.CompositeLit); ok {
					variables[name.Name] = value
				}
			}
		case *ast.CallExpr:
			for _, arg := range n.Args {
				if name, ok := arg.(*ast.Ident); ok {
					arg = variables[name.Name]
				}
				if list, ok := arg.(*ast.CompositeLit); ok {
					parts = append(parts, list.Elts...)
				}
				parts = append(parts, arg)
			}
		case *ast.CompositeLit:
			parts = n.Elts
		}
		texts := literals(parts)
		help := slices.IndexFunc(texts, func(s string) bool { return strings.HasSuffix(s, ".") })
		if help < 1 || !word.MatchString(texts[help-1]) {
			return true
		}
		name := texts[help-1]
		if !strings.HasPrefix(name, "dfs_") && prefix != nil {
			name = "dfs_" + prefix[1] + prefix[2] + "_" + name
		}
		if found[name] == nil { // the call with the labels comes before its options
			found[name] = []string{code(name), code(strings.Join(texts[help+1:], "`, `")), prose(texts[help])}
		}
		return true
	})
	return nil
}

// literals returns the strings among the expressions: of a map the keys, and of a struct the values.
func literals(parts []ast.Expr) (texts []string) {
	for _, part := range parts {
		if pair, ok := part.(*ast.KeyValueExpr); ok {
			part = pair.Key
			if _, field := part.(*ast.Ident); field {
				part = pair.Value
			}
		}
		if literal, ok := part.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			texts = append(texts, text)
		}
	}
	return texts
}
