package daemon

import (
	"math/rand/v2"
	"path"
	"testing"

	"dfs"
	"dfs/proto/mirrorpb"
)

// shuffleNames makes a random change among the paths of up to three of the names a, b and c. Most such changes fail.
func (s *testSite) shuffleNames(r *rand.Rand) {
	ctx, from, to := s.Context(), "/top"+somePath(r), "/top"+somePath(r)
	ino := func(at string) dfs.Ino {
		a, _ := s.fs.Lstat(ctx, at)
		return a.Ino
	}
	switch kind, dir := r.IntN(6), ino(path.Dir(to)); {
	case dir == 0:
	case kind < 2:
		_, _ = s.fs.MkdirAll(ctx, root, path.Dir(from), 0o755)
		_ = s.fs.WriteFile(ctx, root, from, []byte(to), 0o644)
	case kind == 2:
		_ = s.fs.Unlink(ctx, root, dir, path.Base(to))
	case ino(from) == 0:
	case kind == 3:
		_, _ = s.fs.Link(ctx, root, ino(from), dir, path.Base(to))
	default:
		_ = s.fs.Rename(ctx, root, ino(path.Dir(from)), path.Base(from), dir, path.Base(to), uint32(kind-4)*dfs.RenameExchange)
	}
}

func somePath(r *rand.Rand) (at string) {
	for range 1 + r.IntN(3) {
		at += "/" + string(rune('a'+r.IntN(3)))
	}
	return at
}

func TestNewPatternsCopyOnlyWhatTheyLetIn(t *testing.T) {
	withMirror(t, func(t *testing.T, source, target *testSite, mirror uint64) {
		r, backup := rand.New(rand.NewPCG(1, 1)), source.backUp("secret")
		source.now(backup)
		target.now(mirror)
		for round := range 15 {
			for range r.IntN(30) {
				source.shuffleNames(r)
			}
			patterns := [][]byte{[]byte(somePath(r)), []byte(somePath(r)), []byte(path.Base(somePath(r)))}[:r.IntN(4)]
			for id, s := range map[uint64]*testSite{mirror: target, backup: source} {
				s.replan(id, func(p *mirrorpb.Plan) { p.Exclude = patterns })
				c := s.await(id, "round", func(c *mirrorpb.Copy) bool { return c.State.Done.Rounds == c.Orders.Rounds })
				if wrong := s.verify(id); wrong != "" || c.State.Last.GetBytes() > 10_000 {
					t.Fatalf("round %d of the %s, without %q, has copied %v: %s", round, c.Noun(), patterns, c.State.Last, wrong)
				}
			}
		}
	})
}
