package fuse

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/fuse/internal/caller"
)

// movedFolders lets programs use folders that another mount has moved.
//
// The kernel moves such a folder to its new place when a lookup finds it there. For that it tries to take the lock of all
// renames (fs/dcache.c, __d_unalias). So the lookup fails with ESTALE within a rename, and sometimes beside one. The kernel
// then repeats the whole call once.
//
// In that second attempt the mount answers with a stand-in: another node for the same folder, which has no place yet. The
// kernel may cache nothing of a stand-in, and the next lookup replaces it by the real node. A call such as mkdir(2) gets no second
// attempt for the name that it makes, so there the first one gets the stand-in.
//
// No request says that it is a second attempt. A lookup counts as one if all of this holds:
//
//   - The same thread has got the folder at this place before, and has sent another kind of request since. A second attempt
//     does so, because the mount makes it ask for the attributes of the folder above.
//   - The kernel holds the lock of the folder above. It does not when it only checks a name that it has.
type movedFolders struct {
	count    atomic.Int64  // of threads
	standIns atomic.Uint64 // given so far

	mu      sync.Mutex
	threads map[uint32]*attempts
	pruned  time.Time
}

// attempts is the moved folders that one thread has looked up. A run is lookups without another request between them.
type attempts struct {
	earlier []uint64 // nodes that it has got in earlier runs
	run     []uint64 // and in this one
	first   uint64   // the first node in this run for which it has got a stand-in; 0: none
	at      time.Time
}

// Bounds of movedFolders.
const (
	attemptsFor = 3 * time.Second       // a second attempt comes within it, also on a busy machine
	attemptsMax = 16                    // nodes of a thread
	lockedAfter = 10 * time.Millisecond // a folder counts as locked if the kernel has not had its lock by then
)

// The node of a stand-in is the bits 01, a counter in 14 bits, and the inode. So a later process understands it too.
const (
	standInBits  = 0b01 << 62
	standInShift = 48
	standInCount = 1 << 14
)

func isStandIn(node uint64) bool { return node>>62<<62 == standInBits }

func (m *movedFolders) newStandIn(ino dfs.Ino) uint64 {
	return standInBits | m.standIns.Add(1)%standInCount<<standInShift | uint64(ino)
}

// mayRepeat reports whether a thread's lookup of a node may be in a second attempt. here is as in places.find.
func (m *movedFolders) mayRepeat(thread uint32, node uint64, here bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.threads[thread]
	switch {
	case a == nil || time.Since(a.at) > attemptsFor:
		return false
	case a.first != 0 && a.first != node:
		return true // the target of a rename, to which the first attempt has not come
	}
	return here && slices.Contains(a.earlier, node) && !slices.Contains(a.run, node)
}

// lookedUp notes that a thread gets a moved folder, or its stand-in.
func (m *movedFolders) lookedUp(thread uint32, node uint64, standIn bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.threads[thread]
	if a == nil {
		if m.threads == nil {
			m.threads = map[uint32]*attempts{}
		}
		a = &attempts{}
		m.threads[thread] = a
		m.count.Add(1)
	}
	a.at, a.run = time.Now(), lastAttempts(append(a.run, node))
	if standIn && a.first == 0 {
		a.first = node
	}
}

func lastAttempts(nodes []uint64) []uint64 { return nodes[max(0, len(nodes)-attemptsMax):] }

// endRun notes a request of a thread that is no lookup.
func (m *movedFolders) endRun(thread uint32) {
	if m.count.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if a := m.threads[thread]; a != nil {
		a.earlier, a.run, a.first = lastAttempts(append(a.earlier, a.run...)), nil, 0
	}
	if time.Since(m.pruned) < attemptsFor {
		return
	}
	m.pruned = time.Now()
	for id, a := range m.threads {
		if time.Since(a.at) > attemptsFor {
			delete(m.threads, id)
			m.count.Add(-1)
		}
	}
}

// placeFolder notes that a lookup has found a folder at an entry. It returns a stand-in if the kernel cannot take the real
// node there, else 0.
func (fs *fileSystem) placeFolder(r *request, ino dfs.Ino, e entry) (standIn uint64) {
	node := fs.node(ino)
	was, known, here := fs.places.find(node, e)
	if !known || !was.unsure && was.folder == e.folder || ino.IsHidden() {
		return 0
	}
	repeats := fs.moved.mayRepeat(r.pid, node, here) || fs.kernel.retries.hasYielded(r.pid)
	locked := (here || repeats) && fs.isLocked(e.folder)
	switch {
	case here && !locked:
		fs.places.tell(node, e, true)
		return 0
	case repeats && locked, hasOneAttempt(r.pid, e.name):
		standIn = fs.moved.newStandIn(ino)
	case fs.places.above(node, e.folder): // the kernel refuses a ring with ELOOP
		standIn = fs.moved.newStandIn(ino)
	default:
		fs.askAgain(e.folder, attemptsFor)
		fs.kernel.retries.expect(r.pid, retry{})
	}
	fs.moved.lookedUp(r.pid, node, standIn != 0 && repeats)
	if standIn != 0 {
		fs.places.tell(standIn, e, true)
	}
	return standIn
}

// hasOneAttempt reports whether the kernel would hand ESTALE from a thread's lookup of a name to the program.
func hasOneAttempt(thread uint32, name string) bool {
	if !caller.NeedsFreeName(thread) {
		return false
	}
	isNew, _ := caller.CreatesName(thread, name)
	return isNew
}

// isLocked reports whether the kernel holds the lock of a node.
func (fs *fileSystem) isLocked(node uint64) bool {
	ctx, cancel := context.WithTimeout(fs.base, lockedAfter)
	defer cancel()
	fs.passLock(ctx, node)
	return ctx.Err() != nil
}

// expireInStandIn expires names that a rename may have brought into a stand-in. They have kept their time, and no recall
// would expire them there.
func (fs *fileSystem) expireInStandIn(entries ...entry) {
	for _, e := range entries {
		if isStandIn(e.folder) && fs.kernel.names.Load() {
			msg := appendExpiry(nil, e.folder, e.name)
			fs.watchers.Go(func() { fs.writeNotifications(fs.base, msg) }) // the rename holds the folder's lock
		}
	}
}
