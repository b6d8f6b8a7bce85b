package view

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/wait"
)

// sizes bounds the size that the kernel has for a file.
type sizes struct {
	told  uint64 // in the last reply, or by a later write
	most  uint64 // it has no larger one, if it has believed the short reads
	done  uint64 // the local writes up to here have returned
	least uint64 // it has had no smaller one since the last write

	// beforeRead is most before a short read lowered it; 0: a reply has arrived for sure since. The kernel ignores the end
	// of a read if any reply with attributes has overlapped it. The next size that it takes then clears the last page.
	beforeRead uint64
}

// ceiling is the largest size that the kernel can have.
func (s *sizes) ceiling() uint64 { return max(s.most, s.beforeRead) }

// noteSize notes what the size in a reply may do to the kernel's.
func (v *view) noteSize(size uint64, r Request) {
	if overtaken := size < v.told && !r.Began.IsZero() && clock(r.Began) < v.wrote; !overtaken { // else the kernel discards it
		v.least, v.resized = min(v.least, size), v.resized || !r.Certain && (size != v.least || size != v.ceiling())
		if size < v.ceiling() && !r.Certain {
			v.cut = Cut{max(v.cut.From, v.ceiling()), size}
		}
	}
	v.tellSize(size, r.Certain)
}

// tellSize notes the size in a reply.
func (v *view) tellSize(size uint64, certain bool) {
	if size > v.most && v.busy == 0 || certain {
		v.wrote = 0
	}
	if certain {
		v.sizes, v.short, v.guessed = sizes{told: size, most: size, done: size, least: size}, false, false
		return
	}
	if size < v.told {
		v.proof = proof{}
	}
	v.told, v.most, v.done, v.short = size, max(size, v.most), min(size, v.done), v.short || size > v.told
}

// Emptied notes an open that truncates a file.
func (t *Table) Emptied(ino dfs.Ino) { t.edit(ino, func(v *view) { v.tellSize(0, true) }) }

// Grow calls raise if the kernel may have discarded the reply with the size of a file, and returns the result.
// It waits for a raise that is under way: a second one would disturb the read that follows the first.
func (t *Table) Grow(ctx context.Context, ino dfs.Ino, size uint64, raise func() bool) (raised bool) {
	for {
		var short, taken bool
		t.edit(ino, func(v *view) {
			short, taken = v.short, v.raising
			v.most, v.raising = max(v.most, size), short || taken
		})
		if !short || taken && !wait.For(ctx, raisePoll) {
			return false
		}
		if !taken {
			break
		}
	}
	t.Disturb(ino, func() { raised = raise() })
	t.edit(ino, func(v *view) { v.short, v.raising = !raised || v.told > size, false })
	return raised
}

const raisePoll = 200 * time.Microsecond

// AwaitWrite calls await if a size may come from a write of another thread that has not returned. The kernel raises its own
// size only then. await reports whether it has seen the end of that write.
func (t *Table) AwaitWrite(ino dfs.Ino, thread uint32, size uint64, await func() bool) {
	early := false
	if t.edit(ino, func(v *view) { early = size > v.done && v.writer != 0 && v.writer != thread }); early && await() {
		t.edit(ino, func(v *view) { v.done = min(max(v.done, size), v.told) })
	}
}

// growing is how long a file counts as growing after a write. It is no round number, so that no periodic write meets its end.
const growing = 730 * time.Millisecond

// Growing reports whether another thread is extending a file, and the last reply has no news for the kernel but times.
func (t *Table) Growing(ino dfs.Ino, thread uint32) (is bool) {
	t.edit(ino, func(v *view) {
		is = v.wrote != 0 && v.writer != thread && v.trust == Sure && v.told == v.most && !v.guessed && clock(time.Now())-v.wrote < growing
	})
	return is
}

// queued is how long a read is taken to have waited in the kernel. It is shorter than transit, because a refusal can reach the program.
const queued = 10 * time.Millisecond

// ShortRead is a read of pages that gets fewer bytes than it has asked for.
type ShortRead struct {
	End      uint64 // of the reply, which the kernel takes for that of the file
	Size     uint64 // of the file; less than End if the read begins behind it
	LastPage uint64 // offset of the last page that was asked for
}

// TakesEnd reports whether the kernel will believe a short read that a file ends here. After a disturbance it keeps a larger
// size, and shows zeros up to it. The mount must then refuse the read; the kernel repeats it once if it was a read-ahead.
// shrinks says that the end may be news.
func (t *Table) TakesEnd(ino dfs.Ino, r Request, read ShortRead) (takes, shrinks bool) {
	takes, after := true, t.madeAfter(r)
	t.edit(ino, func(v *view) {
		if t.confirm(v, r); v.trust != Sure && read.LastPage > read.Size { // the kernel asks only for pages within its size, which an earlier process may have told it
			v.most = max(v.most, read.LastPage+1)
		}
		since, refused := clock(r.Began)-v.quiet, &v.refused[0]
		if read.End > read.Size {
			refused = &v.refused[1]
		}
		switch {
		case v.most <= read.End:
		case v.busy == 0 && since > 0 && (since > queued || *refused || after > v.quiet):
			v.beforeRead = v.ceiling()
			v.most, v.told, v.least, shrinks = read.End, min(v.told, read.End), min(v.least, read.End), true
			v.guessed = true
			v.quiet, v.proof = clock(time.Now()), proof{} // the new size disturbs the other requests of a read-ahead
		default:
			takes, *refused = false, true
		}
	})
	return takes, shrinks
}
