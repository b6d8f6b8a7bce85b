package tidy

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

// methodsMax has the number of methods of the four largest types. Lower a bound after each cut, and never raise one.
var methodsMax = map[string]int{
	"client.FS":              228,
	"client.leases":          122,
	"meta/server.Server":     145,
	"meta/server.leadership": 68,
}

func TestLargeTypesGainNoMethods(t *testing.T) {
	methods := map[string]int{}
	each(t, func(s *source) {
		for _, d := range s.ast.Decls {
			if f, is := d.(*ast.FuncDecl); is && f.Recv != nil && !s.test {
				methods[s.dir+"."+strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")]++
			}
		}
	})
	for name, most := range methodsMax {
		switch n := methods[name]; {
		case n == 0:
			t.Errorf("there is no type %s", name)
		case n > most:
			t.Errorf("%s has %d methods, and may have %d: give the new feature a type of its own", name, n, most)
		}
	}
}

// serviceLinesMax bounds each package of the masters' service. The table of imports keeps those parts from reaching the server.
const serviceLinesMax = 10_000

func TestPackagesOfTheMastersStaySmall(t *testing.T) {
	lines := map[string]int{}
	each(t, func(s *source) {
		if strings.HasPrefix(s.dir, "meta/") && !s.test {
			lines[s.dir] += s.fset.File(s.ast.Pos()).LineCount()
		}
	})
	if lines["meta/server"] == 0 {
		t.Error("there is no package meta/server")
	}
	for pkg, n := range lines {
		if n > serviceLinesMax {
			t.Errorf("%s has %d lines, and may have %d: move a duty into a package of its own", pkg, n, serviceLinesMax)
		}
		if may, _ := mayImport(pkg); pkg != "meta/server" && has(may, "meta/server") {
			t.Errorf("%s may import meta/server: give it callbacks instead", pkg)
		}
	}
}

// holders are the types of meta/server that may point to the server or its leadership. None of them is a part with a duty.
var holders = map[string]string{
	"Server":     "it has the present leadership",
	"leadership": "it is the server in one term",
	"audited":    "it is the server, as the admin's service",
	"guard":      "it is the server, as rpc.Guard",
	"mutation":   "it lives for one request",
	"diagnosis":  "it lives for one request",
}

func TestNoPartOfTheMastersHoldsTheServer(t *testing.T) {
	each(t, func(s *source) {
		if s.dir != "meta/server" || s.test {
			return
		}
		for n := range ast.Preorder(s.ast) {
			spec, is := n.(*ast.TypeSpec)
			if !is || holders[spec.Name.Name] != "" {
				continue
			}
			for n := range ast.Preorder(spec.Type) {
				if to, is := n.(*ast.StarExpr); is && has("Server leadership", types.ExprString(to.X)) {
					t.Errorf("meta/server.%s holds a %s: give it a group.Term and callbacks", spec.Name, types.ExprString(to))
				}
			}
		}
	})
}
