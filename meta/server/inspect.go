package server

import (
	"dfs/meta"
	"dfs/meta/store"
)

// Inspect calls fn with the rows of this master, whether it leads or not, and returns the log index that they are
// at. For tests.
func (s *Server) Inspect(fn func(meta.View) error) (index uint64, err error) {
	err = s.node.FrozenRows(func(r meta.Reader, at store.Position) error {
		index = at.Index
		return fn(meta.NewView(r))
	})
	return index, err
}
