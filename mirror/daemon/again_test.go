package daemon

import (
	"testing"
	"time"

	"dfs"
	"dfs/proto/mirrorpb"
)

func TestEachDemotionWaitsForANewRound(t *testing.T) {
	withMirror(t, func(t *testing.T, source, target *testSite, id uint64) {
		whole := func(c *mirrorpb.Copy) bool { return c.State.Base.GetNumber() > c.FencedAfter }
		source.demote(id)
		source.await(id, "last round", whole)
		target.stop()
		if source.demote(id); whole(source.copies()[0]) {
			t.Error("the earlier round counts")
		}
		target.start()
		source.await(id, "another round", whole)
	})
}

func TestFilesAboveAnExcludedPathMoveWithTheirFolder(t *testing.T) {
	withMirror(t, func(t *testing.T, source, target *testSite, id uint64) {
		ctx, top := t.Context(), dfs.Ino(source.top)
		source.mkdir("app")
		source.write("app/f", 1000)
		target.replan(id, func(p *mirrorpb.Plan) { p.Exclude = [][]byte{[]byte("/app/cache")} })
		target.now(id)
		file := must(target.fs.Lstat(ctx, "/top/app/f")).Ino
		for _, move := range [][2]string{{"app", "z"}, {"z", "app"}, {"app", "a"}} {
			check(source.fs.Rename(ctx, root, top, move[0], top, move[1], 0))
			target.has(target.now(id).Snapshot, source.tree(0))
			if a := must(target.fs.Lstat(ctx, "/top/"+move[1]+"/f")); a.Ino != file || a.Nlink != 1 {
				t.Errorf("after %v the file is %+v", move, a)
			}
		}
	})
}

func TestBackupAsksToFollowARestoredFolder(t *testing.T) {
	withMirror(t, func(t *testing.T, s, _ *testSite, _ uint64) {
		above := dfs.Ino(s.top)
		s.top = s.mkdir("site")
		id := s.backUp("secret")
		first := s.now(id).Backup
		check(s.fs.Rmdir(t.Context(), root, above, "site"))
		s.mkdir("site/restored")
		time.Sleep(time.Minute)
		s.fails(id, "accept")
		s.order(id, mirrorpb.ControlRequest_ACCEPT)
		if s.now(id).Backup == first {
			t.Error("there is no new backup")
		}
	})
}
