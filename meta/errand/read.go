package errand

import (
	"cmp"
	"context"
	"errors"

	"dfs/meta"
	"dfs/meta/replica"
	"dfs/meta/store"
)

// Read calls fn with this master's rows of one moment. Scans end with ctx. Read fails if they have, or if a Raft snapshot has
// replaced the rows: a check would take both for damage.
func Read(ctx context.Context, node *replica.Node, fn func(meta.Reader, store.Position) error) error {
	return node.FrozenRows(func(r meta.Reader, at store.Position) error {
		err := fn(ending{r, ctx}, at)
		if _, last := r.Get([]byte{0}); errors.Is(last, store.ErrReplaced) {
			return last
		}
		return cmp.Or(ctx.Err(), err)
	})
}

// ending is a meta.Reader whose scans end with a context.
type ending struct {
	meta.Reader
	ctx context.Context
}

// Scan implements meta.Reader.
func (e ending) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return e.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		if err := e.ctx.Err(); err != nil {
			return false, err
		}
		return fn(k, v)
	})
}
