package main

import (
	"cmp"
	"context"
	"os"
)

// One program changes a folder on one mount, and then looks at the result on another. The other mount is idle meanwhile, so a
// round should cost only its round trips and syncs.

// round is the i-th change on mount a, with the look on mount b.
type round func(a, b peer, i int) error

func pingPongGroups() (groups []group) {
	put := func(path string, i int) error { return os.WriteFile(path, piece(0, i, smallBytes), 0o644) }
	for _, pattern := range []struct {
		name string
		round
	}{
		{"create", func(a, b peer, i int) error { return cmp.Or(put(a.path("%d", i), i), stat(b.path("%d", i))) }},
		{"mkdir", func(a, b peer, i int) error { return cmp.Or(os.Mkdir(a.path("%d", i), 0o755), stat(b.path("%d", i))) }},
		{"list", func(a, b peer, i int) error {
			err := put(a.path("%d", i), i)
			if names, listErr := os.ReadDir(b.dir); len(names) != i+1 {
				err = cmp.Or(err, listErr, os.ErrNotExist)
			}
			return err
		}},
		{"replace", func(a, b peer, i int) error {
			return cmp.Or(put(a.path("new"), i), os.Rename(a.path("new"), a.path("file")), holds(b.path("file"), piece(0, i, smallBytes)))
		}},
		{"remove", func(a, b peer, i int) error { return cmp.Or(put(a.path("%d", i), i), os.Remove(b.path("%d", i))) }},
	} {
		groups = append(groups, pingPong("ping-"+pattern.name, pattern.round, false), pingPong("pong-"+pattern.name, pattern.round, true))
	}
	return groups
}

// pingPong repeats a round. With both, the mounts swap their parts each time.
func pingPong(name string, r round, both bool) group {
	return group{name: name + "s", steps: []step{{name: name, unit: "round", doing: func(ctx context.Context, b *bench, _ any) (float64, error) {
		x, y := b.peer(0), b.peer(1)
		rounds := x.size(200, 40)
		return float64(rounds), repeat(ctx, rounds, func(i int) error {
			if both {
				x, y = y, x
			}
			return r(x, y, i)
		})
	}}}}
}
