package kernel

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/proto/metapb"
)

// Bounds of names in the kernel.
const (
	nameTime       = 5 * time.Second // the kernel may use a name for so long at most
	nameTimeShared = time.Second     // the same in folders on which several clients have leases
	sharedQuiet    = 2 * time.Second // the kernel gets names of a shared folder after so long without a change
	NameSlack      = 200 * time.Millisecond
	nameLate       = 3 * time.Second // the kernel counts a name's time from when the asking thread runs again: so much later on a busy machine
	nameBytesMax   = 200             // longer names do not fit in an invalidation, so the kernel may not cache them
	kernelNamesMax = 192 << 10       // names
	NamedMax       = 32 << 10        // folders that the client asks a new leader to lease again
)

// folderNamesMore is room beyond kernelNamesMax for names of folders. The name of a file saves one request, and that of a folder
// saves one for each path through it.
const folderNamesMore = 64 << 10

// kernelNames is the names that the kernel may use without a request. It got each under a lease on
// the folder, and must forget it before the client returns that lease.
//
// The kernel forgets a name by itself after nameTime. This table drops the names of one period
// together, one period later.
type kernelNames struct {
	// inherited is until when the kernel may have unknown names of any folder, from an earlier process
	// of this mount.
	inherited atomic.Int64
	evicting  atomic.Bool // EvictNames is at work

	mu       sync.Mutex
	periods  [2]namesPeriod // this one, and the one before
	began    int64          // start of this period, by Config.Clock
	expiring map[dfs.Ino]*expiry
}

// expiry is the names of a folder that are being expired. The kernel may still have each, and rename it.
type expiry struct {
	names   []string // sorted
	until   int64
	done    chan struct{} // closed at the end
	renamed bool          // one of the names has escaped to another
}

// namesPeriod is the names of one period.
type namesPeriod struct {
	folders map[dfs.Ino]*folderNames
	count   int
}

// folderNames is the names of one folder.
type folderNames struct {
	names map[string]struct{}
	until int64 // when the kernel has forgotten the last one
}

// turnLocked begins another period if this one is over.
//
// +checklocks:k.mu
func (k *kernelNames) turnLocked(now int64) {
	const period = int64(nameTime + NameSlack + nameLate)
	if now-k.began < period {
		return
	}
	k.periods[1] = k.periods[0]
	if now-k.began >= 2*period {
		k.periods[1] = namesPeriod{}
	}
	k.periods[0], k.began = namesPeriod{}, now
}

// add notes that the kernel is about to get a name. It reports false if the kernel has the most names already.
func (k *kernelNames) add(now int64, folder dfs.Ino, name string, valid time.Duration, most int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.turnLocked(now)
	p := &k.periods[0]
	if p.count+k.periods[1].count >= most {
		return false
	}
	if p.folders == nil {
		p.folders = map[dfs.Ino]*folderNames{}
	}
	f := p.folders[folder]
	if f == nil {
		f = &folderNames{names: map[string]struct{}{}}
		p.folders[folder] = f
	}
	if _, has := f.names[name]; !has {
		f.names[name] = struct{}{}
		p.count++
	}
	f.until = max(f.until, now+int64(valid+NameSlack+nameLate))
	return true
}

// renamed notes a rename, and returns until when the kernel may use the old name; 0: it does not have it.
func (k *kernelNames) renamed(now int64, folder dfs.Ino, name string) (until int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.turnLocked(now)
	if e := k.expiring[folder]; e != nil && e.until > now {
		if _, is := slices.BinarySearch(e.names, name); is {
			until, e.renamed = e.until, true
		}
	}
	for i := range k.periods {
		if f := k.periods[i].folders[folder]; f != nil && f.until > now {
			if _, is := f.names[name]; is {
				until = max(until, f.until)
			}
		}
	}
	return until
}

// has reports whether the kernel may have names of a folder.
func (k *kernelNames) has(now int64, folder dfs.Ino) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.turnLocked(now)
	return k.inherited.Load() > now || k.expiring[folder] != nil || slices.ContainsFunc(k.periods[:], func(p namesPeriod) bool {
		f := p.folders[folder]
		return f != nil && f.until > now
	})
}

// folders lists the folders that the kernel may have names of.
func (k *kernelNames) folders(now int64) []dfs.Ino {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.turnLocked(now)
	out := slices.Collect(maps.Keys(k.expiring))
	for _, p := range k.periods {
		for ino, f := range p.folders {
			if f.until > now {
				out = append(out, ino)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// takenNames is the result of take.
type takenNames struct {
	names []string
	until int64         // when the kernel has forgotten the last one; a time in the past: it has none
	busy  chan struct{} // closed when the names are expired that another call has taken
}

// take removes the names of a folder that the kernel may have. If it returns some, expired must
// follow.
func (k *kernelNames) take(now int64, folder dfs.Ino) (t takenNames) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e := k.expiring[folder]; e != nil {
		return takenNames{busy: e.done}
	}
	k.turnLocked(now)
	for i := range k.periods {
		p := &k.periods[i]
		if f := p.folders[folder]; f != nil {
			delete(p.folders, folder)
			p.count -= len(f.names)
			if f.until > now {
				t.until = max(t.until, f.until)
				t.names = slices.AppendSeq(t.names, maps.Keys(f.names))
			}
		}
	}
	slices.Sort(t.names)
	t.names = slices.Compact(t.names)
	if t.until > now {
		if k.expiring == nil {
			k.expiring = map[dfs.Ino]*expiry{}
		}
		k.expiring[folder] = &expiry{names: t.names, until: t.until, done: make(chan struct{})}
	}
	return t
}

// expired ends take. It reports false if one of the names was renamed meanwhile.
func (k *kernelNames) expired(folder dfs.Ino) (all bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e := k.expiring[folder]
	close(e.done)
	delete(k.expiring, folder)
	return !e.renamed
}

// TellName is client.FS.TellName.
func (k *Cache) TellName(folder dfs.Ino, name string, ino dfs.Ino, under uint64) time.Duration {
	if under == 0 || len(name) > nameBytesMax || !k.KeepsNamed.Load() || k.nameInvalidator() == nil {
		return 0
	}
	l := k.leases
	return lease.With(l, func() time.Duration {
		n := l.Entry(folder)
		if n.Name() != under {
			return 0
		}
		if is, known := n.Find(name); !known || is != ino {
			return 0 // this client has changed the name since
		}
		now := k.life.Clock()
		valid := min(l.Remaining(), nameTime)
		walks := n.Cached && k.walk.step(now, folder, n.Attr.Ctime)
		if k.hadTurn(folder, sharedQuiet) || l.Acquiring[folder] > 0 || k.shunned[folder] > now {
			return 0 // a recall is likely, and would have to expire the name
		}
		if !n.Writes() {
			// If two clients change a folder at the same time, one call must yield, or wait until its kernel has forgotten
			// the names (ExpireNames). So the kernel gets no names where that is likely, and never for long.
			// A starting program gets the names of a folder that stands still at once, but no absent ones: it may be about to make them.
			still := ino != 0 && n.Cached && (walks || k.leaderTime().Sub(n.Attr.Ctime.Time()) >= sharedQuiet)
			if n.Busy > 0 || now-n.QuietSince < int64(sharedQuiet) && !still {
				return 0
			}
			valid = min(valid, nameTimeShared)
		}
		most := kernelNamesMax
		if to := l.Entry(ino); to != nil && !to.Leaf {
			most += folderNamesMore
		}
		if valid <= 0 || !k.names.add(now, folder, name, valid, most) {
			return 0
		}
		return valid
	})
}

// NameMoved is client.FS.NameMoved.
func (k *Cache) NameMoved(folder dfs.Ino, name string, newFolder dfs.Ino, newName string, under uint64) time.Duration {
	now := k.life.Clock()
	until := k.names.renamed(now, folder, name)
	if until == 0 {
		return 0
	}
	l := k.leases
	covered := false
	l.With(func() {
		n := l.Entry(newFolder)
		covered = under != 0 && n.Name() == under && l.Remaining() > 0
		k.names.add(now, newFolder, newName, time.Duration(until-now)-NameSlack-nameLate, math.MaxInt)
	})
	if !covered {
		k.life.Tasks.Go(func() { k.ExpireNames(newFolder) })
	}
	return time.Duration(until - now)
}

func (k *Cache) nameInvalidator() nameExpirer {
	if i := k.invalidator.Load(); i != nil {
		names, _ := (*i).(nameExpirer)
		return names
	}
	return nil
}

// ExpireNames makes the kernel forget the names of a folder, before the client returns the lease on
// it.
//
// The kernel takes the folder's lock for that. A request of this mount may hold the lock while it
// waits for the leader, and there for another client. If that client waits in the same way for this
// lease, one of the calls yields. If neither can, both go on when one kernel has forgotten the names by itself.
func (k *Cache) ExpireNames(folder dfs.Ino) {
	now := k.life.Clock()
	if left := k.names.inherited.Load() - now; left > 0 {
		k.life.Sleep(time.Duration(left)) // the names are unknown, so the client can only wait
	}
	for k.life.Ctx.Err() == nil {
		now = k.life.Clock()
		switch taken := k.names.take(now, folder); {
		case taken.busy != nil:
			select {
			case <-taken.busy:
			case <-k.life.Ctx.Done():
			}
		case taken.until <= now:
			return
		default:
			if k.expireTaken(folder, taken.names, time.Duration(taken.until-now)); k.names.expired(folder) {
				return
			}
		}
	}
}

// EvictNames begins to expire the names of those inodes that are folders, so that their leases can be evicted. Else such
// folders would take the room of the files that a walk is about to use. And the kernel would keep names of evicted files, for
// which it requests attributes one by one: only lookups make the client list a folder.
//
// It does not wait, because a request may hold a folder's lock for long. It does nothing while an earlier call is at work: the
// folders stay the oldest, so the next eviction names them again.
func (k *Cache) EvictNames(inos []dfs.Ino) {
	inos = slices.DeleteFunc(inos, func(ino dfs.Ino) bool { return !k.HasNames(ino) })
	if len(inos) == 0 || !k.names.evicting.CompareAndSwap(false, true) {
		return
	}
	k.life.Tasks.Go(func() {
		defer k.names.evicting.Store(false)
		for _, folder := range inos {
			k.ExpireNames(folder)
		}
	})
}

// expireTaken expires names that the kernel forgets by itself when the time left is over.
func (k *Cache) expireTaken(folder dfs.Ino, names []string, left time.Duration) {
	ctx, cancel := context.WithTimeout(k.life.Ctx, left)
	defer cancel()
	timely := time.AfterFunc(max(left-nameLate, lockedMin), func() {
		if k.leases.IsBusy(folder) { // the change holds the folder's lock
			cancel()
		}
	})
	defer timely.Stop()
	if i := k.nameInvalidator(); i != nil {
		began := k.life.Clock()
		i.ExpireNames(ctx, folder, names)
		// Names that were about to time out can do so during any change.
		if ctx.Err() != nil && k.life.Ctx.Err() == nil && k.life.Clock()-began >= int64(nameTimeShared) {
			k.LateNames.Add(1)
		}
	}
}

// lockedMin is the least time that ExpireNames waits for a folder's lock.
const lockedMin = 10 * time.Millisecond

// ExpireAllNames makes the kernel forget all names, because the leases that cover them are gone or
// about to go.
func (k *Cache) ExpireAllNames() {
	if left := k.names.inherited.Load() - k.life.Clock(); left > 0 {
		k.life.Sleep(time.Duration(left))
	}
	var wg sync.WaitGroup
	turns := make(chan struct{}, expireMany)
	for _, folder := range k.names.folders(k.life.Clock()) {
		turns <- struct{}{}
		wg.Go(func() {
			defer func() { <-turns }()
			k.ExpireNames(folder)
		})
	}
	wg.Wait()
}

const expireMany = 32 // folders whose names are expired at the same time

// ExpireUncovered makes the kernel forget the names of folders that the new leader has not leased
// again. A later lease does not cover them: another client may have changed the folder before.
func (k *Cache) ExpireUncovered(kept []*metapb.Lease) {
	covered := map[dfs.Ino]bool{}
	for _, g := range kept {
		covered[dfs.Ino(g.Ino)] = true
	}
	for _, folder := range k.names.folders(k.life.Clock()) {
		if !covered[folder] || !k.leases.Leased(folder) {
			k.ExpireNames(folder)
		}
	}
}
