package access

import (
	"context"

	"dfs"
)

type openCheckKey struct{}

// WithOpenCheck makes a create call check before it opens a file that exists already. Its caller has checked only the folder.
func WithOpenCheck(ctx context.Context, check func(*dfs.Attr) error) context.Context {
	return context.WithValue(ctx, openCheckKey{}, check)
}

// CheckOpen calls that check, if there is one.
func CheckOpen(ctx context.Context, a *dfs.Attr) error {
	if check, has := ctx.Value(openCheckKey{}).(func(*dfs.Attr) error); has {
		return check(a)
	}
	return nil
}
