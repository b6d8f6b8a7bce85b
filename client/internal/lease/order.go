package lease

import (
	"iter"

	"dfs"
)

// order decides which leases go first when the cache is full. It follows LIRS (Jiang and Zhang, 2002), because under plain LRU
// a walk that exceeds the cache evicts each inode before the next walk comes to it, and everything else too.
//
// Inodes settle while there is room. Later ones pass through a short queue. Such an inode settles only if it comes back after its
// eviction, and was last used more recently than the oldest settled one. So a walk in a loop keeps hitting what has settled, and
// a new working set displaces an old one in its second pass. Table.mu guards an order.
type order struct {
	settled, passing queue
	evicted          []lastUse // by inode number; they displace each other
}

// lastUse is what the order remembers of an evicted inode.
type lastUse struct {
	ino  uint32 // the low bits; a mix-up only lets an inode settle
	used uint32 // Entry.used
}

// passingMax bounds the room for passing inodes. It holds two folders of the largest size that the client lists unasked.
const passingMax = 32 << 10

// passingRoom returns the part of a cache for so many inodes in which none settles.
func passingRoom(inodes int) int { return min(inodes/2, passingMax) }

// add takes in a new entry of a cache for so many inodes.
func (o *order) add(n *Entry, inodes int) {
	n.settled = o.settled.len < inodes-passingRoom(inodes) || o.isBack(n.Ino)
	o.queueOf(n).pushBack(n)
}

// isBack reports whether an evicted inode was used more recently than one that has settled.
func (o *order) isBack(ino dfs.Ino) bool {
	if len(o.evicted) == 0 || o.settled.oldest == nil {
		return false
	}
	last := o.evicted[ino%dfs.Ino(len(o.evicted))]
	return last.ino == uint32(ino) && last.used > o.settled.oldest.used
}

// named notes that a folder has a name of an inode; that may be nil. A folder passes along with its files. Else the kernel would
// keep its listing, and the next walk would have to look up each file on its own.
func (o *order) named(folder, n *Entry) {
	if folder.settled && n != nil && !n.settled {
		o.settled.remove(folder)
		folder.settled = false
		o.passing.pushBack(folder)
	}
}

// use makes an entry the last of its queue.
func (o *order) use(n *Entry) {
	if q := o.queueOf(n); q.newest != n {
		q.remove(n)
		q.pushBack(n)
	}
}

func (o *order) remove(n *Entry) { o.queueOf(n).remove(n) }

// evicting remembers an entry that is about to be evicted.
func (o *order) evicting(n *Entry) {
	if len(o.evicted) > 0 {
		o.evicted[n.Ino%dfs.Ino(len(o.evicted))] = lastUse{uint32(n.Ino), n.used}
	}
}

// fit prepares evictions from a cache for so many inodes. The settled ones that are too many go first.
func (o *order) fit(inodes int) {
	if len(o.evicted) < inodes/2 || len(o.evicted) > 2*inodes {
		o.evicted = make([]lastUse, inodes)
	}
	for o.settled.len > inodes-passingRoom(inodes) {
		n := o.settled.oldest
		o.settled.remove(n)
		n.settled = false
		o.passing.pushFront(n)
	}
}

// all yields the entries in the order in which they should go.
func (o *order) all() iter.Seq[*Entry] { return entriesOf(&o.passing, &o.settled) }

// byUse yields the entries about in the order of their last uses.
func (o *order) byUse() iter.Seq[*Entry] { return entriesOf(&o.settled, &o.passing) }

func (o *order) queueOf(n *Entry) *queue {
	if n.settled {
		return &o.settled
	}
	return &o.passing
}

// queue has entries, the least recently used first. The links are in the entries, because a list's own element would add a sixth
// to the memory of each.
type queue struct {
	oldest, newest *Entry
	len            int
}

func entriesOf(queues ...*queue) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		for _, q := range queues {
			for n := q.oldest; n != nil; n = n.newer {
				if !yield(n) {
					return
				}
			}
		}
	}
}

func (q *queue) pushBack(n *Entry)  { q.insert(n, q.newest, nil) }
func (q *queue) pushFront(n *Entry) { q.insert(n, nil, q.oldest) }

func (q *queue) insert(n, older, newer *Entry) {
	q.link(older, n)
	q.link(n, newer)
	q.len++
}

func (q *queue) remove(n *Entry) {
	q.link(n.older, n.newer)
	n.older, n.newer = nil, nil
	q.len--
}

// link makes two entries neighbours. nil stands for an end of the queue.
func (q *queue) link(older, newer *Entry) {
	if older == nil {
		q.oldest = newer
	} else {
		older.newer = newer
	}
	if newer == nil {
		q.newest = older
	} else {
		newer.older = older
	}
}
