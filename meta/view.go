package meta

import (
	"cmp"
	"slices"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta/row"
)

// View reads the namespace from a table that does not change meanwhile. An error that is a dfs.Errno is the answer.
// Any other error means that the store is broken.
type View struct {
	Rows   Reader
	Hash   func(name string) uint64
	within dfs.Ino    // see Within
	joined *joinMarks // nil: none
	cache  *rowCache  // see Cached

	unprotected bool            // the flags of chattr do not count
	premises    access.Premises // of the command

	SnapshotNumber uint64 // number of the snapshot that r shows; 0: the present
	Scope          *scope // of that snapshot; nil: it has everything
	today          *View  // the present, if it has a say in permissions: see gates
	Ungated        bool   // withhold takes all rights from a folder, and reads none above it
}

// NewView returns a view of r.
func NewView(r Reader) View { return View{Rows: r, Hash: row.HashName} }

// Counters sums up the state.
type Counters struct {
	Inodes      uint64 // with orphans
	Orphans     uint64
	Chunks      uint64 // chunk records
	Bytes       uint64 // covered by extents
	Sessions    uint64
	NextIno     uint64
	NextChunk   uint64
	NextSession uint64
}

// GetAttr returns the attributes of an inode; ESTALE when it is gone.
func (v View) GetAttr(ino dfs.Ino) (dfs.Attr, error) {
	v, in, err := v.Behind(ino)
	if err != nil {
		return dfs.Attr{}, err
	}
	return v.shown(ino, in)
}

// Writer returns the session that has written a file last, with its last piece, see dfs.Intent. It returns 0 when
// the file was changed in another way since, or is gone.
func (v View) Writer(ino dfs.Ino) (dfs.SessionID, uint64, error) {
	in, err := v.InodeRow(ino)
	if err != nil || in == nil {
		return 0, 0, err
	}
	return in.Writer.Session, in.Writer.Seq, nil
}

// Access returns nil when cred may do all of mask (4 read, 2 write, 1 execute or search), else EACCES.
func (v View) Access(cred dfs.Cred, ino dfs.Ino, mask uint32) error {
	v, in, err := v.Behind(ino)
	if err != nil {
		return err
	}
	return v.May(in, &cred, mask)
}

// Extents lists at most limit extents of a file in order, from the first that ends after off. more says that there
// are others.
func (v View) Extents(ino dfs.Ino, off uint64, limit int) (list []dfs.Extent, more bool, err error) {
	v, in, err := v.Behind(ino)
	if err != nil {
		return nil, false, err
	}
	return v.ExtentsOf(in, off, limit)
}

// ExtentBytesMax is the length of the longest extent.
const ExtentBytesMax = dfs.DataMax * dfs.FragmentBytes

// ExtentsOf lists at most limit extents of a file, from an offset on.
func (v View) ExtentsOf(in *row.Inode, off uint64, limit int) (list []dfs.Extent, more bool, err error) {
	return v.ExtentsIn(in, off, in.Size, limit)
}

// ExtentsIn lists at most limit extents that have bytes in [off, end).
func (v View) ExtentsIn(in *row.Inode, off, end uint64, limit int) (list []dfs.Extent, more bool, err error) {
	err = v.eachRowIn(in, off, end, func(row dfs.Extent) bool {
		for e := range Records(row) {
			if e.End() <= off || e.Off >= end {
				continue
			}
			if more = len(list) >= limit; more {
				break
			}
			list = append(list, e)
		}
		return !more
	})
	return list, more, err
}

// eachRowIn calls fn for the rows of extents that have bytes in [off, end), until it returns false.
func (v View) eachRowIn(in *row.Inode, off, end uint64, fn func(dfs.Extent) bool) error {
	if in.Alloc == 0 || off >= end {
		return nil
	}
	if off > 0 { // the extent before may reach beyond off
		e, err := v.extentBefore(in, off)
		if err != nil || e.End() > off && !fn(e) {
			return err
		}
	}
	return v.Rows.Scan(row.Key2(row.KindExtent, in.BodyOf(), off), row.Key2(row.KindExtent, in.BodyOf(), end), func(k, b []byte) (bool, error) {
		e, err := row.DecodeExtent(row.Number(k, 1), b)
		return err == nil && fn(e), err
	})
}

// Readlink returns the target of a symlink; EINVAL for anything else.
func (v View) Readlink(ino dfs.Ino) (string, error) {
	_, in, err := v.Behind(ino)
	if err != nil {
		return "", err
	}
	if in.Type() != dfs.TypeLink {
		return "", dfs.EINVAL
	}
	return in.Target, nil
}

// Bootstrapped reports whether the table holds a file system.
func (v View) Bootstrapped() (bool, error) {
	b, err := v.Rows.Get(row.Key0(row.KindCluster))
	return b != nil, err
}

// Map returns the cluster map with the acting servers; an empty one before Bootstrap.
func (v View) Map() (*dfs.ClusterMap, error) {
	cl, err := v.ClusterRow()
	if err != nil {
		return nil, err
	}
	m := &dfs.ClusterMap{Cluster: cl.ID, Epoch: cl.Epoch, Buckets: cl.Buckets, Home: make(map[dfs.PG][]dfs.NodeID)}
	if m.Servers, err = v.servers(); err != nil {
		return nil, err
	}
	err = v.Rows.Scan(row.Key0(row.KindHome), row.Key0(row.KindHome+1), func(k, b []byte) (bool, error) {
		home, err := row.DecodeHome(b)
		ids := make([]dfs.NodeID, len(home))
		for i, p := range home {
			ids[i] = p.Server
		}
		m.Home[dfs.PG(row.Number(k, 0))] = ids
		return true, err
	})
	if err != nil {
		return nil, err
	}
	m.Derive()
	m.Settings, err = v.Config()
	return m, err
}

// servers lists the chunk servers by id.
func (v View) servers() (list []dfs.Server, err error) {
	err = v.Rows.Scan(row.Key0(row.KindServer), row.Key0(row.KindServer+1), func(k, b []byte) (bool, error) {
		s, err := row.DecodeServer(dfs.NodeID(row.Number(k, 0)), b)
		list = append(list, s)
		return true, err
	})
	return list, err
}

// Epoch returns the epoch of the map; 0 before Bootstrap.
func (v View) Epoch() (dfs.Epoch, error) {
	cl, err := v.ClusterRow()
	return cl.Epoch, err
}

// Buckets returns the number of placement groups of each layout; 0 before Bootstrap.
func (v View) Buckets() (uint32, error) {
	cl, err := v.ClusterRow()
	return cl.Buckets, err
}

// Layouts lists the layouts that some inode was given, in ascending order. Their placement groups need homes.
func (v View) Layouts() ([]dfs.Layout, error) {
	var list []dfs.Layout
	err := v.Rows.Scan(row.Key0(row.KindLayout), row.Key0(row.KindLayout+1), func(k, _ []byte) (bool, error) {
		list = append(list, dfs.Layout(row.Number(k, 0)))
		return true, nil
	})
	return list, err
}

// GroupChunks returns the number of chunk records in a placement group.
func (v View) GroupChunks(pg dfs.PG) (uint64, error) {
	return readNumber(v, row.Key1(row.KindGroup, uint64(pg)), "group")
}

// SessionIDs lists the sessions without reading their rows.
func (v View) SessionIDs() (ids []dfs.SessionID, err error) {
	err = v.Rows.Scan(row.Key0(row.KindSession), row.Key0(row.KindSession+1), func(k, _ []byte) (bool, error) {
		ids = append(ids, dfs.SessionID(row.Number(k, 0)))
		return true, nil
	})
	return ids, err
}

// Session finds a session; false when there is none.
func (v View) Session(id dfs.SessionID) (Session, bool, error) {
	b, err := v.Rows.Get(row.Key1(row.KindSession, uint64(id)))
	if err != nil || b == nil {
		return Session{}, false, err
	}
	s, err := row.DecodeSession(id, b)
	if err != nil {
		return Session{}, false, err
	}
	t, err := v.tally(id)
	if err != nil || t == nil {
		return Session{}, false, err
	}
	s.Tallied(t)
	return *s, true, nil
}

// Sessions lists all sessions by id.
func (v View) Sessions() ([]Session, error) {
	var list []Session
	err := v.Rows.Scan(row.Key0(row.KindSession), row.Key0(row.KindSession+1), func(k, b []byte) (bool, error) {
		s, err := row.DecodeSession(dfs.SessionID(row.Number(k, 0)), b)
		list = append(list, *s)
		return true, err
	})
	if err != nil {
		return nil, err
	}
	tallies := make(map[dfs.SessionID]*row.Tally, len(list))
	err = v.tallies(func(id dfs.SessionID, t *row.Tally) { tallies[id] = t })
	for i := range list {
		if t := tallies[list[i].ID]; t != nil {
			list[i].Tallied(t)
		}
	}
	return list, err
}

// tallies calls fn for each session, by id.
func (v View) tallies(fn func(id dfs.SessionID, t *row.Tally)) error {
	return v.Rows.Scan(row.Key0(row.KindTally), row.Key0(row.KindTally+1), func(k, b []byte) (bool, error) {
		t, err := row.DecodeTally(b)
		if err == nil {
			fn(dfs.SessionID(row.Number(k, 0)), t)
		}
		return true, err
	})
}

// Orphans lists at most limit orphans with numbers above after.
func (v View) Orphans(after dfs.Ino, limit int) ([]dfs.Ino, error) {
	var list []dfs.Ino
	err := v.page(row.KindOrphan, uint64(after), limit, func(n uint64, _ []byte) error {
		list = append(list, dfs.Ino(n))
		return nil
	})
	return list, err
}

// Masters lists the masters by id.
func (v View) Masters() ([]Master, error) {
	var list []Master
	err := v.Rows.Scan(row.Key0(row.KindMaster), row.Key0(row.KindMaster+1), func(k, b []byte) (bool, error) {
		m, err := row.DecodeMaster(dfs.NodeID(row.Number(k, 0)), b)
		list = append(list, m)
		return true, err
	})
	return list, err
}

// Chunk finds a chunk's record; false when there is none.
func (v View) Chunk(id dfs.ChunkID) (Chunk, bool, error) {
	c, err := v.chunk(id)
	if err != nil || c == nil {
		return Chunk{}, false, err
	}
	out, err := v.export(id, c)
	return out, err == nil, err
}

// Chunks lists at most limit chunk records with ids above after.
func (v View) Chunks(after dfs.ChunkID, limit int) ([]Chunk, error) {
	var list []Chunk
	err := v.page(row.KindChunk, uint64(after), limit, func(n uint64, b []byte) error {
		c, err := row.DecodeChunk(b)
		if err != nil {
			return err
		}
		out, err := v.export(dfs.ChunkID(n), c)
		list = append(list, out)
		return err
	})
	return list, err
}

// EachChunk calls fn for all chunk records in order, until fn fails. It reads each home once.
func (v View) EachChunk(fn func(Chunk) error) error {
	cl, err := v.ClusterRow()
	if err != nil {
		return err
	}
	homes := map[dfs.PG][]row.Position{}
	return v.Rows.Scan(row.Key0(row.KindChunk), row.Key0(row.KindChunk+1), func(k, b []byte) (bool, error) {
		id := dfs.ChunkID(row.Number(k, 0))
		c, err := row.DecodeChunk(b)
		if err != nil {
			return false, err
		}
		pg := id.PG(cl.Buckets)
		home, known := homes[pg]
		if !known {
			if home, err = v.home(pg); err != nil {
				return false, err
			}
			homes[pg] = home
		}
		return true, fn(c.Exported(id, home))
	})
}

// EachExtent calls fn for all extents of all files, until fn fails. ino is the number under which the extent is
// kept. That is the number of its file, unless much was truncated at once: see truncate.
func (v View) EachExtent(fn func(ino dfs.Ino, e dfs.Extent) error) error {
	return v.Rows.Scan(row.Key0(row.KindExtent), row.Key0(row.KindExtent+1), func(k, b []byte) (bool, error) {
		return true, EachRecord(k, b, fn)
	})
}

// export converts a record, with the fragments that are there now.
func (v View) export(id dfs.ChunkID, c *row.ChunkState) (Chunk, error) {
	cl, err := v.ClusterRow()
	if err != nil {
		return Chunk{}, err
	}
	home, err := v.home(id.PG(cl.Buckets))
	return c.Exported(id, home), err
}

// Unsealed lists the chunks that a session may still write, if it has committed some bytes of them.
func (v View) Unsealed(id dfs.SessionID) (list []Chunk, err error) {
	var ids []dfs.ChunkID
	err = v.Rows.Scan(row.Key1(row.KindUnsealed, uint64(id)), row.After(row.KindUnsealed, uint64(id)), func(k, _ []byte) (bool, error) {
		ids = append(ids, dfs.ChunkID(row.Number(k, 1)))
		return true, nil
	})
	for _, id := range ids {
		c, ok, cerr := v.Chunk(id)
		if err == nil {
			err = cerr
		}
		if ok {
			list = append(list, c)
		}
	}
	return list, err
}

// Droppable lists at most limit chunks that DropChunks would drop, with ids above after.
func (v View) Droppable(after dfs.ChunkID, limit int) ([]dfs.ChunkID, error) {
	var list []dfs.ChunkID
	err := v.page(row.KindDroppable, uint64(after), limit, func(n uint64, _ []byte) error {
		list = append(list, dfs.ChunkID(n))
		return nil
	})
	return list, err
}

// page calls fn for at most limit rows of a kind, with numbers above the given one.
func (v View) page(kind byte, above uint64, limit int, fn func(n uint64, b []byte) error) error {
	if limit <= 0 {
		return nil
	}
	return v.Rows.Scan(row.After(kind, above), row.Key0(kind+1), func(k, b []byte) (bool, error) {
		limit--
		return limit > 0, fn(row.Number(k, 0), b)
	})
}

// Deletable returns those of a server's chunks that it may delete. Such a chunk has no record, and no live session
// may still write it; or it has moved, and is whole on its other servers.
func (v View) Deletable(server dfs.NodeID, chunks []dfs.ChunkID) ([]dfs.ChunkID, error) {
	is, err := v.Bootstrapped()
	if err != nil || !is {
		return nil, err
	}
	var granted []Range // computed when it is needed
	var list []dfs.ChunkID
	for _, id := range chunks {
		b, err := v.Rows.Get(row.Key1(row.KindChunk, uint64(id)))
		if err != nil {
			return nil, err
		}
		if b != nil {
			moved, err := v.moved(server, id, b)
			if err != nil {
				return nil, err
			}
			if moved {
				list = append(list, id)
			}
			continue
		}
		if granted == nil {
			if granted, err = v.Granted(); err != nil {
				return nil, err
			}
		}
		if !Contains(granted, id.Seq()) {
			list = append(list, id)
		}
	}
	return list, nil
}

// moved reports whether a chunk is whole without the server's fragment.
func (v View) moved(server dfs.NodeID, id dfs.ChunkID, stored []byte) (bool, error) {
	cl, err := v.ClusterRow()
	if err != nil {
		return false, err
	}
	home, err := v.home(id.PG(cl.Buckets))
	if err != nil || server == 0 || slices.ContainsFunc(home, func(p row.Position) bool { return p.Server == server }) {
		return false, err
	}
	c, err := row.DecodeChunk(stored)
	return err == nil && len(home) > 0 && c.Sealed && c.Committed > 0 && c.PresentNow(home) == 1<<len(home)-1, err
}

// Granted lists, in order, the sequence numbers of chunks that may have no record yet: those of live sessions, and
// those that no session was given. A server cannot have a chunk of the latter from this cluster, so an admin has to
// look.
func (v View) Granted() ([]Range, error) {
	c, err := v.CountersRow()
	if err != nil {
		return nil, err
	}
	list := []Range{{From: c.NextChunk, To: 1 << dfs.ChunkSeqBits}}
	if err := v.tallies(func(_ dfs.SessionID, t *row.Tally) { list = append(list, t.Chunks...) }); err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b Range) int { return cmp.Compare(a.From, b.From) })
	return list, nil
}

// Contains finds n in ranges that are in order and do not overlap.
func Contains(list []Range, n uint64) bool {
	i, found := slices.BinarySearchFunc(list, n, func(r Range, n uint64) int { return cmp.Compare(r.From, n) })
	return found && list[i].Contains(n) || i > 0 && list[i-1].Contains(n)
}

// Counters sums up the state.
func (v View) Counters() (Counters, error) {
	c, err := v.CountersRow()
	if err != nil {
		return Counters{}, err
	}
	sum := c.Counts
	err = v.tallies(func(_ dfs.SessionID, t *row.Tally) { sum.Add(t.Counts) })
	return Counters{
		Inodes: uint64(sum.Files), Orphans: uint64(sum.Orphans), Chunks: uint64(sum.Records), Bytes: uint64(sum.Bytes),
		Sessions: c.Sessions, NextIno: c.NextIno, NextChunk: c.NextChunk, NextSession: c.NextSession,
	}, err
}

// These read one row each; nil or zero when it is absent.

// InodeRow returns the row of an inode; nil if the view does not have it.
func (v View) InodeRow(ino dfs.Ino) (*row.Inode, error) {
	return v.inodeIn(func() *row.Inode { return new(row.Inode) }, ino)
}

// inodeIn is InodeRow for a caller that has the memory.
func (v View) inodeIn(memory func() *row.Inode, ino dfs.Ino) (*row.Inode, error) {
	var buf [9]byte
	b, err := v.get(row.AppendKey1(buf[:0], row.KindInode, uint64(ino)))
	if err != nil || b == nil {
		return nil, err
	}
	in := memory()
	if err := in.Decode(ino, b); err != nil || v.SnapshotNumber != 0 && in.Nlink == 0 {
		return nil, err
	}
	if has, err := v.covers(in.Area); !has {
		return nil, err
	}
	return in, v.Visible(in)
}

// ExistingInode reads an inode that the caller knows by number; ESTALE when it is gone.
func (v View) ExistingInode(ino dfs.Ino) (*row.Inode, error) {
	in, err := v.InodeRow(ino)
	if err == nil && in == nil {
		err = dfs.ESTALE
	}
	return in, err
}

func (v View) chunk(id dfs.ChunkID) (*row.ChunkState, error) {
	return readRow(v, row.Key1(row.KindChunk, uint64(id)), row.DecodeChunk)
}

func (v View) tally(id dfs.SessionID) (*row.Tally, error) {
	var buf [9]byte
	return readRow(v, row.AppendKey1(buf[:0], row.KindTally, uint64(id)), row.DecodeTally)
}

// CountersRow returns the global counters, without the tallies of open sessions.
func (v View) CountersRow() (row.Counters, error) {
	return readRow(v, row.Key0(row.KindCounters), row.DecodeCounters)
}

// ClusterRow returns the row of the cluster.
func (v View) ClusterRow() (row.Cluster, error) {
	return readRow(v, row.Key0(row.KindCluster), row.DecodeCluster)
}

func (v View) home(pg dfs.PG) ([]row.Position, error) {
	return readRow(v, row.Key1(row.KindHome, uint64(pg)), row.DecodeHome)
}

// acting returns the home of a placement group, and by position the servers that act now: dfs.ClusterMap.Derive for
// one group.
func (v View) acting(pg dfs.PG) (home []row.Position, acting []dfs.NodeID, err error) {
	if home, err = v.home(pg); err != nil {
		return nil, nil, err
	}
	acting = make([]dfs.NodeID, len(home))
	for i, p := range home {
		if p.Server == 0 {
			continue
		}
		b, err := v.Rows.Get(row.Key1(row.KindServer, uint64(p.Server)))
		if err != nil {
			return nil, nil, err
		}
		if b == nil {
			continue
		}
		s, err := row.DecodeServer(p.Server, b)
		if err != nil {
			return nil, nil, err
		}
		if s.State == dfs.ServerUp || s.State == dfs.ServerDrain {
			acting[i] = p.Server
		}
	}
	return home, acting, nil
}

// EachRow calls fn for all rows in order, until fn fails. It serves to compare two tables.
func (v View) EachRow(fn func(k, row []byte) error) error {
	return v.Rows.Scan([]byte{0}, []byte{0xff}, func(k, row []byte) (bool, error) { return true, fn(k, row) })
}

// readRow decodes the row of a key. An absent row gives the zero value.
func readRow[T any](v View, key []byte, decode func([]byte) (T, error)) (zero T, _ error) {
	b, err := v.Rows.Get(key)
	if err != nil || b == nil {
		return zero, err
	}
	return decode(b)
}

// readNumber is readRow for a row of one number.
func readNumber(v View, key []byte, what string) (uint64, error) {
	return readRow(v, key, func(b []byte) (uint64, error) { return row.DecodeNumber(what, b) })
}

// AttrOf adds dfs.FlagForeign, also if it cannot tell.
func (v View) AttrOf(in *row.Inode) dfs.Attr {
	a := in.Attr
	if access.GivesRights(&a) && v.inMirror(a.Area) {
		a.Flags |= dfs.FlagForeign
	}
	return a
}

// inMirror reports whether a subvolume is a mirror or lies in one, and true if it cannot tell.
func (v View) inMirror(subvolume dfs.Ino) bool {
	for {
		e, err := v.Entry(ForeignTable, uint64(subvolume))
		if is := e.Revision != 0 || err != nil; is || subvolume == 0 {
			return is
		}
		if subvolume, err = v.SubvolumeAbove(subvolume); err != nil {
			return true
		}
	}
}
