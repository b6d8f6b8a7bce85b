package snapshot

import (
	"slices"
	"time"

	"dfs"
	"dfs/client/internal/lease"
)

// The kernel keeps neither a folder .snapshots nor the names in it, so each path into a snapshot looks both up.

// entranceKept bounds how long an entrance misses a change of the folders above it.
const entranceKept = 100 * time.Millisecond

// entrance is a name in a folder .snapshots. It ends at once with the lease on its snapshot, and with a change of today's folder.
type entrance struct {
	at    lease.NameIn
	attr  dfs.Attr
	under uint64
	today dfs.Attr
	asked time.Time
}

// entrance finds one. attr is set also if it is no longer valid.
func (c *Cache) entrance(is func(entrance) bool) (attr dfs.Attr, valid bool) {
	c.mu.Lock()
	var e entrance
	if i := slices.IndexFunc(c.entrances, is); i >= 0 {
		e = c.entrances[i]
	}
	c.mu.Unlock()
	if e.under == 0 || time.Since(e.asked) >= entranceKept || c.leased(e.attr.Ino) != dfs.SnapshotLease(e.attr.Change) || c.Lease(e.attr.Ino) != e.under {
		return e.attr, false
	}
	today, known := c.leases.Attr(e.attr.Ino.Real())
	return e.attr, known && today.Ctime == e.today.Ctime && today.Mode == e.today.Mode
}

// Enter is Lookup in a hidden folder that the cache does not cover. ask sends the request.
func (c *Cache) Enter(cred dfs.Cred, at lease.NameIn, ask func() (dfs.Attr, error)) (attr dfs.Attr, err error) {
	if !cred.Checked || at.Parent.Slot() != dfs.SlotSnapshots || !c.mounted() {
		return ask()
	}
	same := func(e entrance) bool { return e.at == at }
	attr, valid := c.entrance(same)
	if valid {
		return attr, nil
	}
	e := entrance{at: at, under: c.Lease(attr.Ino), asked: time.Now()}
	e.today, _ = c.leases.Attr(at.Parent.Real())
	if e.attr, err = ask(); e.attr.Ino != attr.Ino || e.attr.Change != attr.Change {
		e.under = 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entrances = slices.DeleteFunc(c.entrances, same); err == nil && e.attr.IsDir() && e.attr.Flags&dfs.FlagGuarded == 0 {
		c.entrances = slices.Insert(c.entrances[:min(len(c.entrances), visitsMax-1)], 0, e)
	}
	return e.attr, err
}

// Attr returns the cached attributes of a hidden inode.
func (c *Cache) Attr(ino dfs.Ino, rules dfs.Rules) (attr dfs.Attr, known bool) {
	if f := c.File(ino); f != nil {
		return f.Attr, true
	}
	if f, valid := c.subfolder(ino); valid {
		return f.attr, true
	}
	if ino.Slot() != dfs.SlotSnapshots {
		return c.entrance(func(e entrance) bool { return e.attr.Ino == ino })
	}
	attr, known = c.leases.Attr(ino.Real())
	known = known && attr.IsDir() && attr.Nlink > 0 && rules&dfs.RuleSnapshots != 0 && c.mounted()
	attr.Ino, attr.Nlink, attr.Size, attr.Mode = ino, 1, 0, attr.Mode&^0o222 // as the leader shows it
	return attr, known
}
