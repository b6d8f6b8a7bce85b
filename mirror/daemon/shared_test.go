package daemon

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs"
	"dfs/client"
	"dfs/proto/adminpb"
	"dfs/proto/mirrorpb"
)

func (s *testSite) restore(at string, snapshot uint64) {
	check(s.c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		stream, err := adminpb.NewAdminClient(conn).Restore(ctx, &adminpb.RestoreRequest{Target: &adminpb.Target{Path: []byte(at)}, From: snapshot})
		for err == nil {
			if _, err = stream.Recv(); errors.Is(err, io.EOF) {
				return nil
			}
		}
		return err
	}))
}

func TestRoundAfterARestoreReadsOnlyWhatThatHasChanged(t *testing.T) {
	const size, rate = 16 << 20, 100 << 10 // the limit turns the bytes that a round reads into time
	withMirror(t, func(t *testing.T, source, target *testSite, mirror uint64) {
		for _, s := range []*testSite{source, target} {
			s.c.AddChunkServer()
			s.c.WaitHealthy()
		}
		e := must(source.fs.MkdirAll(t.Context(), root, "/top/d/e", 0o755))
		source.write("d/e/large", size)
		copies := map[*testSite]uint64{source: source.backUp("secret"), target: mirror}
		before := must(callAdmin(t.Context(), source.site, adminpb.AdminClient.CreateSnapshot, &adminpb.CreateSnapshotRequest{Name: "before", Nonce: 1})).Number
		check(errors.Join(source.edit("d/e/large", 5<<20+7, "changed"), source.edit("d/e/large", size, "longer")))
		for s, id := range copies {
			s.now(id)
			s.replan(id, func(p *mirrorpb.Plan) { p.Rate = rate })
			s.now(id)
		}
		undo := func(what, at string) {
			source.restore(at, before)
			for s, id := range copies {
				began := time.Now()
				if s.now(id); time.Since(began) > size/4/rate*time.Second {
					t.Errorf("%s: the round has taken %v", what, time.Since(began))
				}
				if differs := s.verify(id); differs != "" {
					t.Errorf("%s: %s", what, differs)
				}
			}
		}
		undo("a write", "/top")
		ctx, fs := t.Context(), source.fs
		check(errors.Join(fs.Unlink(ctx, root, e.Ino, "large"), fs.Rmdir(ctx, root, must(fs.Stat(ctx, "/top/d")).Ino, "e"), fs.Rmdir(ctx, root, dfs.Ino(source.top), "d")))
		undo("a removal", "/top")
		check(fs.SetPolicy(ctx, root, must(fs.Stat(ctx, "/top/d/e")).Ino, must(dfs.ParseLayout("copies=2"))))
		check(source.edit("d/e/large", 0, "changed"))
		undo("another policy", "/top/d/e/large")
	})
}

// A new file takes the name of an old one, with some of its bytes at their old offsets and some at others.
func TestCopiesOfFilesThatShareBytesAreRight(t *testing.T) {
	withMirror(t, func(t *testing.T, source, target *testSite, mirror uint64) {
		ctx, fs, top, rng, backup := t.Context(), source.fs, dfs.Ino(source.top), rand.New(rand.NewPCG(1, 1)), source.backUp("secret")
		for round := range 12 {
			old := must(fs.OpenPath(ctx, root, "/top/large", uint32(os.O_RDONLY), 0))
			f := must(fs.OpenPath(ctx, root, "/top/next", uint32(os.O_RDWR|os.O_CREATE), 0o644))
			must(old.CopyRange(ctx, 0, f, 0, 4<<20))
			switch off, n := rng.Int64N(2<<20), 1+rng.Int64N(1<<19); round % 4 {
			case 0:
				must(old.CopyRange(ctx, off, f, off+1, n))
			case 1:
				check(f.Fallocate(ctx, dfs.FallocKeepSize|dfs.FallocPunchHole, off, n))
			case 2:
				must(f.SetAttr(ctx, root, client.SetAttr{Size: new(uint64(off + 1<<20))}))
			default:
				must(f.Write(ctx, []byte("text"), 2*off))
			}
			old.Release()
			f.Release()
			check(fs.Rename(ctx, root, top, "next", top, "large", 0))
			target.has(target.now(mirror).Snapshot, source.tree(0))
			source.now(backup)
			if differs := source.verify(backup); differs != "" {
				t.Fatal(differs)
			}
		}
	})
}
