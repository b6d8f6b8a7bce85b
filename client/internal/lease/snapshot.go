package lease

import (
	"strconv"

	"dfs"
	"dfs/client/internal/data"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// One lease covers all files of a snapshot, so its entry has the names of all their folders. The files need no entries of their
// own, because they never change.

const snapshotFileBytes = 512 // of memory for a file with its name

// SnapshotFile never changes once it is cached.
type SnapshotFile struct {
	Attr    dfs.Attr
	Extents data.Kept
}

// inSnapshot returns the key in Entry.Names.
func (at NameIn) inSnapshot() string {
	return strconv.FormatUint(uint64(at.Parent), 32) + "/" + at.Name
}

// InSnapshot says where a reply is cached.
type InSnapshot struct {
	Lease dfs.Ino // see dfs.SnapshotLease
	Name  uint64  // that it had before the request
	Part  int64   // the snapshot gets this part of the memory
}

// SnapshotRoom returns how many files of a snapshot fit into a part of the memory.
func (l *Table) SnapshotRoom(part int64) int {
	return int(l.Metadata.Load() / snapshotFileBytes / part)
}

// EmptySnapshot forgets all files of a snapshot.
func (l *Table) EmptySnapshot(snapshot dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[snapshot]; n != nil {
		l.dropNames(n)
		n.changeExtras().files = map[dfs.Ino]*SnapshotFile{}
	}
}

// CacheInSnapshot caches a reply, if the lease on a snapshot still has the name that it had before the request. at is empty if the
// reply is about no name, and attr is empty for an absent name.
func (l *Table) CacheInSnapshot(in InSnapshot, at NameIn, attr dfs.Attr, extents []*metapb.Extent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[in.Lease]
	if in.Name == 0 || n.Name() != in.Name {
		return
	}
	if n.extras().files == nil {
		n.changeExtras().files = map[dfs.Ino]*SnapshotFile{}
	}
	files := n.extra.files
	// Any entry goes. In shuffled epochs the least recently used file is the one that a program needs soonest.
	most := l.SnapshotRoom(in.Part)
	for name, ino := range n.Names {
		if len(n.Names) < most {
			break
		}
		l.dropName(n, name)
		delete(files, ino)
	}
	for ino := range files {
		if len(files) < most {
			break
		}
		delete(files, ino)
	}
	if Nameable(at.Name) {
		l.SetName(n, at.inSnapshot(), attr.Ino)
	}
	if small := len(extents) > 0 && len(extents) <= SmallExtents; small {
		files[attr.Ino] = &SnapshotFile{Attr: attr}
		files[attr.Ino].Extents.SetWhole(attr.Change, rpc.ExtentsFromProto(extents))
	} else if attr.Ino != 0 && files[attr.Ino] == nil {
		files[attr.Ino] = &SnapshotFile{Attr: attr}
	}
}

// FileIn returns what is cached of a file in a snapshot; nil: nothing is.
func (l *Table) FileIn(snapshot, ino dfs.Ino) *SnapshotFile {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.UseLocked(snapshot); n.Name() != 0 && l.Valid() {
		return n.extras().files[ino]
	}
	return nil
}

// LookupIn returns the file of a name in a snapshot, or nil if the name is absent. known says whether that is cached.
func (l *Table) LookupIn(snapshot dfs.Ino, at NameIn) (f *SnapshotFile, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.inodes[snapshot]
	if n.Name() == 0 || !l.Valid() {
		return nil, false
	}
	ino, has := n.Names[at.inSnapshot()]
	f = n.extras().files[ino]
	return f, has && (ino == 0 || f != nil)
}

// DropIn forgets a file of a snapshot.
func (l *Table) DropIn(snapshot, ino dfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.inodes[snapshot]; n != nil {
		delete(n.extras().files, ino)
	}
}
