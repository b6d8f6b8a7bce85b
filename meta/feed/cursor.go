package feed

import (
	"cmp"
	"fmt"
	"hash/fnv"

	"dfs"
	"dfs/internal/protocol/timeline"
	"dfs/meta"
)

// point lies just before the event with this position in this entry of the Raft log.
type point struct {
	index    uint64
	position uint32
}

func before(e *meta.EventFacts) point { return point{e.Index, e.Position} }
func after(e *meta.EventFacts) point  { return point{e.Index, e.Position + 1} }

// afterEntry is the point behind all events up to an index.
func afterEntry(index uint64) point { return point{index: index + 1} }

func (p point) compare(o point) int {
	return cmp.Or(cmp.Compare(p.index, o.index), cmp.Compare(p.position, o.position))
}

// History says for which entries the indexes of the Raft log stand. A restore of the metadata gives them to other entries. So may
// a start of all masters, if their machines were rolled back.
type History struct {
	Cluster  dfs.ClusterID
	Timeline uint64
	Starts   timeline.Starts
}

// era names the part of a history from one start of all masters to the next.
type era uint32

// numbering changes when a new version makes other events of the same commands, so that its positions are others.
const numbering = 1

func (h History) eraOf(start timeline.Start) era {
	sum := fnv.New32a()
	fmt.Fprintln(sum, numbering, uint64(h.Cluster), h.Timeline, start.Nonce)
	return era(sum.Sum32())
}

// has reports whether all that a cursor has passed is part of the history.
func (h History) has(c Cursor) bool {
	var last timeline.Start
	for _, next := range h.Starts {
		if h.eraOf(last) == c.era {
			return c.compare(afterEntry(next.Change)) <= 0
		}
		last = next
	}
	return h.eraOf(last) == c.era
}

// Cursor says which events a reader has had.
type Cursor struct {
	era era
	point
}

const cursorForm = "%08x-%d-%d"

func (c Cursor) String() string { return fmt.Sprintf(cursorForm, uint32(c.era), c.index, c.position) }

// End returns the cursor behind all events that readers can have had. Unlike Read, it needs no rows.
func (l *Log) End(h History) Cursor {
	return Cursor{h.eraOf(h.Starts.Last()), afterEntry(l.published.Load())}
}

// ParseCursor reads what String has written. It fails with EINVAL.
func ParseCursor(text string) (c Cursor, _ error) {
	if _, err := fmt.Sscanf(text, cursorForm, &c.era, &c.index, &c.position); err != nil || c.String() != text {
		return Cursor{}, dfs.EINVAL
	}
	return c, nil
}

// Skip returns the cursor behind an entry, unless it is there already.
func (c Cursor) Skip(index uint64) Cursor {
	if p := afterEntry(index); p.compare(c.point) > 0 {
		c.point = p
	}
	return c
}
