package tidy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// listedPackage is what `go list` says of a package.
type listedPackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string // for the packages that the standard library has copied
}

// importerFunc is a function as a types.Importer.
type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// On arm64 some system calls are missing, and fields such as Stat_t.Nlink have other types. The type checker finds
// both, in a fraction of the time of a build. scripts/package-test builds and starts the programs.
func TestProgramsHaveNoTypeErrorsOnArm64(t *testing.T) {
	fset := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for _, dir := range []string{".", "s3", "csi", "mirror"} {
		for _, p := range packagesOnArm64(t, dir) {
			if checked[p.ImportPath] != nil {
				continue
			}
			var parsed []*ast.File
			for _, name := range p.GoFiles {
				f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
				if err != nil {
					t.Fatal(err)
				}
				parsed = append(parsed, f)
			}
			ours := strings.HasPrefix(p.ImportPath+"/", module+"/")
			config := types.Config{
				Sizes: types.SizesFor("gc", "arm64"), IgnoreFuncBodies: !ours,
				Error: func(err error) { t.Error(err) },
				Importer: importerFunc(func(path string) (*types.Package, error) {
					return checked[cmp.Or(p.ImportMap[path], path)], nil
				}),
			}
			checked[p.ImportPath], _ = config.Check(p.ImportPath, fset, parsed, nil) // Error has got each error
		}
	}
}

// packagesOnArm64 lists the programs of a module and all that they import, each package after its imports.
func packagesOnArm64(t *testing.T, dir string) []listedPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap", "./cmd/...")
	cmd.Dir = filepath.Join(root, dir)
	cmd.Env = append(os.Environ(), "GOARCH=arm64", "CGO_ENABLED=0")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list in %s: %v\n%s", dir, err, stderr.Bytes())
	}
	var all []listedPackage
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}
