package lease

import (
	"dfs/client/internal/data"
	"dfs/proto/metapb"
)

// Within reports whether all bytes of a span lie in stripes, which may be nil.
func Within(s data.Span, stripes *metapb.Stripes) bool {
	from, to := uint64(s.From), uint64(s.To)
	if stripes == nil || from < stripes.From || to < from || to > stripes.To {
		return false
	}
	return stripes.Step == 0 || (from-stripes.From)%stripes.Step+to-from <= stripes.Width
}
