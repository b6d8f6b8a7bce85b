package view

import (
	"time"

	"dfs"
)

// sizes bounds the size that the kernel has for a file.
type sizes struct {
	told uint64 // in the last reply
	most uint64 // it has no larger one
}

// tellSize notes the size in a reply.
func (v *view) tellSize(size uint64, certain bool) {
	if certain {
		v.sizes, v.short = sizes{size, size}, false
		return
	}
	v.sizes, v.short = sizes{size, max(size, v.most)}, v.short || size > v.told
}

// Emptied notes an open that truncates a file.
func (t *Table) Emptied(ino dfs.Ino) { t.edit(ino, func(v *view) { v.tellSize(0, true) }) }

// Grow calls raise if the kernel may have discarded the reply with the size of a file, and returns the result.
func (t *Table) Grow(ino dfs.Ino, r Request, size uint64, raise func() bool) (raised bool) {
	short := false
	if t.edit(ino, func(v *view) { short, v.most = v.short, max(v.most, size) }); short {
		t.Disturb(ino, func() { raised = raise() })
		t.edit(ino, func(v *view) { v.short, v.witness = !raised || v.told > size, r.Thread })
	}
	return raised
}

// queued is how long a read is taken to have waited in the kernel. It is shorter than transit, because a refusal can reach the program.
const queued = 10 * time.Millisecond

// TakesEnd reports whether the kernel will believe a short read that a file ends here. After a disturbance it keeps a larger
// size, and shows zeros up to it. The mount must then refuse the read, which the kernel repeats. shrinks says that the end may be news.
func (t *Table) TakesEnd(ino dfs.Ino, r Request, end uint64) (takes, shrinks bool) {
	takes = true
	t.edit(ino, func(v *view) {
		since := clock(r.Began) - v.quiet
		switch {
		case v.most <= end:
		case v.busy == 0 && since > 0 && (since > queued || v.refused || r.Thread == v.witness):
			v.most, v.told, shrinks = end, min(v.told, end), true
		default:
			takes, v.refused = false, true
		}
	})
	return takes, shrinks
}
