package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/wait"
)

// Listings and look-ups of what another mount makes, also of more files than a mount keeps in memory.

// makeWhileListed makes small files on the first mount, while the second lists their folder ten times a second.
func makeWhileListed(ctx context.Context, b *bench, _ any) (files float64, err error) {
	listing, stop := context.WithCancel(ctx)
	var g errgroup.Group
	g.Go(func() error {
		for wait.For(listing, 100*time.Millisecond) {
			if _, err := countLines(ctx, "ls", b.peer(1).dir); err != nil {
				return err
			}
		}
		return nil
	})
	for id := 0; id < 4 && err == nil; id++ {
		var made float64
		made, err = makeFiles(false)(ctx, peer{b.options, b.dir, id, 1})
		files += made
	}
	stop()
	return files, errors.Join(err, g.Wait())
}

// largeFolder has the second mount list a folder that the first has just filled.
func largeFolder() group {
	start := func(ctx context.Context, b *bench) (any, error) {
		files := b.size(200_000, 2000)
		return files, repeat(ctx, files, func(i int) error { return create(b.path(fmt.Sprint(i))) })
	}
	ls := func(flag string, more int) action {
		return func(ctx context.Context, b *bench, files any) (float64, error) {
			lines, err := countLines(ctx, "ls", flag, b.peer(1).dir)
			if err == nil && lines != files.(int)+more {
				err = fmt.Errorf("ls %s printed %d lines for %d files", flag, lines, files)
			}
			return 1, err
		}
	}
	return group{name: "large-folder", extra: true, start: start, steps: []step{
		{name: "large-ls-l", unit: "s", doing: ls("-l", 1)},
		{name: "large-ls-l-again", unit: "s", doing: ls("-l", 1)},
		{name: "large-ls-f", unit: "s", doing: ls("-f", 2)},
	}}
}

const manyFolders = 100

func (b *bench) manyFiles() int { return b.size(100_000, 2000) }

func (b *bench) oneOfMany(i int) string {
	return b.path(fmt.Sprintf("%d/%d", i/(b.manyFiles()/manyFolders), i))
}

func makeMany(ctx context.Context, b *bench) (any, error) {
	if err := repeat(ctx, manyFolders, func(i int) error { return os.Mkdir(b.path(fmt.Sprint(i)), 0o755) }); err != nil {
		return nil, err
	}
	return nil, repeat(ctx, b.manyFiles(), func(i int) error { return create(b.oneOfMany(i)) })
}

func statAtRandom(ctx context.Context, b *bench, _ any) (float64, error) {
	r, calls := rand.New(rand.NewPCG(1, 2)), b.manyFiles()/5
	return float64(calls), repeat(ctx, calls, func(int) error { return stat(b.oneOfMany(r.IntN(b.manyFiles()))) })
}
