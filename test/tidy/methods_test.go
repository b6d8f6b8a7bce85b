package tidy

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

// methodsMax has the number of methods of the four largest types. Lower a bound after each cut, and never raise one.
var methodsMax = map[string]int{
	"client.FS":              241,
	"client.leases":          122,
	"meta/server.Server":     164,
	"meta/server.leadership": 114,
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
