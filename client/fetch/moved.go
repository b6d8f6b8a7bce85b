package fetch

import (
	"context"
	"errors"
	"fmt"

	"dfs"
	"dfs/internal/wait"
)

// movedTries is how often a read asks for its extents again.
const movedTries = 3

type hastyKey struct{}

// Hasty lets reads of lost bytes fail without a pause. It is for a caller that has another copy, and may meet a million of them.
func Hasty(ctx context.Context) context.Context { return context.WithValue(ctx, hastyKey{}, true) }

// Follow calls read, and again after forget if the bytes may have moved: a conversion or a defragmentation frees the chunks
// that cached extents name. doubts is for Part.Doubts. Bytes that stay away are an EIO.
func Follow(ctx context.Context, read func(doubts bool) error, forget func()) error {
	for try := 0; ; try++ {
		err := read(try == 0)
		switch {
		case !errors.Is(err, ErrGone) && !errors.Is(err, ErrLacking):
			return err
		case try == movedTries:
			return fmt.Errorf("%w: %w", dfs.EIO, err) // the first errno counts, and a server's is ENOENT
		}
		if forget(); try > 0 && ctx.Value(hastyKey{}) == nil {
			wait.For(ctx, serverPause)
		}
	}
}
