package server

import (
	"context"
	"slices"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/meta/history"
	"dfs/meta/leader"
	"dfs/meta/query"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of replies.
const (
	extentsMax    = 4096
	entriesMax    = 1024
	openExtentMax = 1024
	smallExtents  = 8   // of a small file
	nearMax       = 512 // inode numbers looked at
)

// serving returns the leadership that answers a request. It waits for the end of the grace period.
func (s *Server) serving(ctx context.Context) (*leadership, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	return l, l.leases.Ready(ctx)
}

// servingReads is serving for a session's request that changes nothing, and asks for no exclusive lease.
func servingReads(ctx context.Context, s *Server, session uint64) (*leadership, error) {
	l := s.leading.Load()
	if l == nil {
		return nil, s.notReady()
	}
	if err := s.refuseUnvouched(); err != nil {
		return nil, err
	}
	if err := l.leases.Readable(ctx, dfs.SessionID(session)); err != nil {
		return nil, err
	}
	return l, l.reads.Turn(ctx, dfs.SessionID(session), l.leases.KeepsBack)
}

// servingInode is servingReads for a request about an inode, which another session may have made in memory.
func (s *Server) servingInode(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, error) {
	l, err := servingReads(ctx, s, session)
	if err != nil {
		return nil, err
	}
	return l, l.recallUnsent(ctx, dfs.SessionID(session), ino)
}

// leaseToRead waits until no other session has unsent changes of the inode, and grants the session a lease if it
// can.
func (s *Server) leaseToRead(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err != nil {
		return nil, nil, err
	}
	leases, err := l.leases.Read(ctx, dfs.SessionID(session), ino)
	return l, leases, err
}

// leaseToList is leaseToRead for names in a folder.
func (s *Server) leaseToList(ctx context.Context, session uint64, folder dfs.Ino) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, folder)
	if err != nil {
		return nil, nil, err
	}
	leases, err := l.leases.ReadNames(ctx, dfs.SessionID(session), folder)
	return l, leases, err
}

// leaseNothing is leaseToRead for a reply that no client caches.
func (s *Server) leaseNothing(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err != nil {
		return nil, nil, err
	}
	return l, nil, l.leases.AwaitDowngrade(ctx, dfs.SessionID(session), ino)
}

// leaseInTurn is leaseToRead behind the sessions that wait for the exclusive lease.
func (s *Server) leaseInTurn(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err != nil {
		return nil, nil, err
	}
	leases, err := l.leases.ReadInTurn(ctx, dfs.SessionID(session), ino)
	return l, leases, err
}

// leaseSettled is leaseToRead after the changes that are under way.
func (s *Server) leaseSettled(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err == nil {
		err = l.leases.AwaitChanges(ctx, ino)
	}
	if err != nil {
		return nil, nil, err
	}
	return s.leaseToRead(ctx, session, ino)
}

// leaseToChange is leaseToRead with the exclusive lease, or with one on byte ranges, which may be nil.
func (s *Server) leaseToChange(ctx context.Context, session uint64, ino dfs.Ino, stripes *metapb.Stripes) (*leadership, []*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err != nil {
		return nil, nil, err
	}
	if err := l.leases.Ready(ctx); err != nil {
		return nil, nil, err
	}
	if err := l.stepper.await(ctx, ino); err != nil {
		return nil, nil, err
	}
	if l.leases.HasWriters(dfs.SessionID(session), ino, stripes) {
		leases, err := l.leases.AcquireRanges(ctx, dfs.SessionID(session), ino, stripes)
		return l, leases, err
	}
	leases, err := l.leases.Acquire(ctx, dfs.SessionID(session), ino)
	return l, leases, err
}

// readUnder reads one inode under such a lease.
func (s *Server) readUnder(ctx context.Context, session uint64, ino dfs.Ino, fn func(meta.View) error) ([]*metapb.Lease, error) {
	l, err := s.servingInode(ctx, session, ino)
	if err != nil {
		return nil, err
	}
	leases, err := l.leases.ReadLeased(ctx, dfs.SessionID(session), ino)
	if err != nil {
		return nil, err
	}
	return leases, s.read(ctx, fn)
}

// Lookup finds a name.
func (s *Server) Lookup(ctx context.Context, req *metapb.LookupRequest) (*metapb.LookupReply, error) {
	session, parent := dfs.SessionID(req.Session), dfs.Ino(req.Parent)
	lease := s.leaseToList
	if req.Hidden {
		lease = s.leaseNothing
	}
	l, leases, err := lease(ctx, req.Session, parent)
	if err != nil {
		return nil, err
	}
	if req.TrashRule {
		return history.TrashTakes(ctx, s.group, parent)
	}
	if req.Hidden {
		return s.lookupHiddenFolder(ctx, req)
	}
	if len(req.Path) > 0 && parent.IsHidden() && parent.Slot() == dfs.SlotSnapshots {
		return l.lookupSnapshotWith(ctx, req)
	}
	// The inode under the name is known only after the first read, and the second may find another one.
	for under, contested := dfs.Ino(0), false; ; {
		var attr dfs.Attr
		var extents []dfs.Extent
		err := s.read(ctx, func(v meta.View) (err error) {
			attr, err = v.Lookup(s.credOf(req.Session, req.Cred), parent, l.mirrors.SkipTorn(v, parent, leader.Name(req.Name), ""))
			if err == nil && (contested || req.Extents && attr.Ino == under) { // a file that one mount hands to another is read next
				extents, err = allExtents(v, &attr)
			}
			return err
		})
		if err != nil {
			errno, err := verdict(err)
			return &metapb.LookupReply{Errno: errno, Leases: leases}, err
		}
		if attr.Ino == under || attr.Ino == parent {
			l.leases.NoteRead(&attr)
			return &metapb.LookupReply{Attr: rpc.AttrToProto(&attr), Extents: rpc.ExtentsToProto(extents), Cookie: meta.CookieNear(leader.Name(req.Name)), Leases: leases}, nil
		}
		under = attr.Ino
		more, err := l.leases.Read(ctx, session, under)
		if err != nil {
			return nil, err
		}
		leases = append(leases, more...)
		contested = slices.ContainsFunc(leases, (*metapb.Lease).GetContested)
	}
}

// lookupHiddenFolder finds the folder .snapshots or .trash.
func (s *Server) lookupHiddenFolder(ctx context.Context, req *metapb.LookupRequest) (*metapb.LookupReply, error) {
	var attr dfs.Attr
	err := s.read(ctx, func(v meta.View) (err error) {
		attr, err = v.HiddenFolder(s.credOf(req.Session, req.Cred), dfs.Ino(req.Parent), leader.Name(req.Name))
		return err
	})
	if err == nil {
		return &metapb.LookupReply{Attr: rpc.AttrToProto(&attr)}, nil
	}
	errno, err := verdict(err)
	return &metapb.LookupReply{Errno: errno}, err
}

// lookupSnapshotWith finds a snapshot that has a path, for a mount with at=.
func (l *leadership) lookupSnapshotWith(ctx context.Context, req *metapb.LookupRequest) (*metapb.LookupReply, error) {
	var attr dfs.Attr
	var rest string
	err := l.s.group.ReadLong(ctx, func(v meta.View) (err error) {
		if len(req.Path) >= dfs.PathMax {
			return dfs.ENAMETOOLONG
		}
		name := l.mirrors.SkipTorn(v, dfs.Ino(req.Parent), leader.Name(req.Name), string(req.Path))
		attr, rest, err = query.SnapshotWith(v.Within(rpc.Identity(ctx).Area), dfs.Ino(req.Parent).Real(), name, string(req.Path))
		return err
	})
	if err == nil {
		return &metapb.LookupReply{Attr: rpc.AttrToProto(&attr), Rest: []byte(rest)}, nil
	}
	errno, err := verdict(err)
	return &metapb.LookupReply{Errno: errno}, err
}

// allExtents returns the extents of a small file; none if it has many.
func allExtents(v meta.View, attr *dfs.Attr) ([]dfs.Extent, error) {
	if !attr.IsFile() || attr.Size == 0 || attr.Size > smallBytes {
		return nil, nil
	}
	extents, more, err := v.Extents(attr.Ino, 0, smallExtents)
	if more {
		return nil, err
	}
	return extents, err
}

// GetAttr returns an inode's attributes.
func (s *Server) GetAttr(ctx context.Context, req *metapb.GetAttrRequest) (*metapb.GetAttrReply, error) {
	lease := s.leaseToRead
	if inVain := awaitName(ctx, s.leading.Load(), req); req.Turn && !inVain {
		lease = func(ctx context.Context, session uint64, ino dfs.Ino) (*leadership, []*metapb.Lease, error) {
			return s.leaseToChange(ctx, session, ino, nil)
		}
	} else if req.ReadTurn {
		lease = s.leaseInTurn
	} else if req.Settled {
		lease = s.leaseSettled
	}
	l, leases, err := lease(ctx, req.Session, dfs.Ino(req.Ino))
	if err != nil {
		return nil, err
	}
	out, err := s.attrReply(ctx, l, dfs.Ino(req.Ino), leases)
	if err == nil && req.NamesOf != 0 {
		err = l.addMissed(ctx, req, out)
	}
	if req.Snapshot && dfs.Ino(out.GetAttr().GetIno()).InSnapshot() {
		out.Leases = append(out.Leases, l.leases.Snapshots.Grant(l.leases, dfs.SessionID(req.Session), out.Attr.Change)...)
	}
	return out, err
}

// attrReply returns the attributes of an inode with the granted leases.
func (s *Server) attrReply(ctx context.Context, l *leadership, ino dfs.Ino, leases []*metapb.Lease) (*metapb.GetAttrReply, error) {
	var attr dfs.Attr
	err := s.read(ctx, func(v meta.View) (err error) {
		attr, err = v.GetAttr(ino)
		return err
	})
	if err == nil {
		l.leases.NoteRead(&attr)
		return &metapb.GetAttrReply{Attr: rpc.AttrToProto(&attr), Leases: leases}, nil
	}
	errno, err := verdict(err)
	return &metapb.GetAttrReply{Errno: errno}, err
}

// Acquire gives the session the exclusive lease on an inode.
func (s *Server) Acquire(ctx context.Context, req *metapb.AcquireRequest) (*metapb.GetAttrReply, error) {
	if l := s.leading.Load(); l != nil && l.mayWrite(req.Session, dfs.Ino(req.Ino)) != nil {
		return &metapb.GetAttrReply{Errno: uint32(dfs.EROFS)}, nil
	}
	l, leases, err := s.leaseToChange(ctx, req.Session, dfs.Ino(req.Ino), req.Stripes)
	if err != nil {
		return nil, err
	}
	return s.attrReply(ctx, l, dfs.Ino(req.Ino), leases)
}

// Open registers that a session has an inode open, then reads it.
func (s *Server) Open(ctx context.Context, req *metapb.OpenRequest) (*metapb.OpenReply, error) {
	session, ino := dfs.SessionID(req.Session), dfs.Ino(req.Ino)
	l, err := servingReads(ctx, s, req.Session)
	if err != nil {
		return nil, err
	}
	if accessMask(req.Flags)&meta.MayWrite != 0 && l.mayWrite(req.Session, ino) != nil {
		return &metapb.OpenReply{Errno: uint32(dfs.EROFS)}, nil
	}
	// Register first, so that the inode is not freed in between.
	held, ok := l.opened(session, ino)
	if !ok {
		return &metapb.OpenReply{Errno: uint32(dfs.ESTALE)}, nil
	}
	out := &metapb.OpenReply{}
	leases, err := s.readUnder(ctx, req.Session, ino, func(v meta.View) error {
		attr, err := v.GetAttr(ino)
		if err != nil {
			return err
		}
		if err := access.MayOpen(&attr, req.Flags); err != nil {
			return err
		}
		if err := v.Access(s.credOf(req.Session, req.Cred), ino, accessMask(req.Flags)); err != nil {
			return err
		}
		extents, more, err := query.JoinedExtents(v, ino, 0, int(min(req.Extents, openExtentMax)))
		if err != nil {
			return err
		}
		s.scatter.Listed(&attr, extents)
		out = &metapb.OpenReply{Attr: rpc.AttrToProto(&attr), Extents: rpc.ExtentsToProto(extents), More: more}
		return nil
	})
	if err == nil {
		if s.leading.Load() != l {
			return nil, s.notReady() // the next leader does not know that the file is open
		}
		out.Leases = leases
		return out, nil
	}
	if !held {
		l.released(session, ino)
	}
	errno, err := verdict(err)
	return &metapb.OpenReply{Errno: errno}, err
}

// accessMask converts the access mode of open(2) to that of access(2).
func accessMask(flags uint32) uint32 {
	switch flags & 3 {
	case 0:
		return 4
	case 1:
		return 2
	}
	return 6
}

// Extents lists a file's extents.
func (s *Server) Extents(ctx context.Context, req *metapb.ExtentsRequest) (*metapb.ExtentsReply, error) {
	out := &metapb.ExtentsReply{}
	leases, err := s.readUnder(ctx, req.Session, dfs.Ino(req.Ino), func(v meta.View) error {
		attr, err := v.GetAttr(dfs.Ino(req.Ino))
		if err != nil {
			return err
		}
		list := query.JoinedExtents
		if req.Session == 0 { // a mover needs the rows as they are
			list = meta.View.Extents
		}
		extents, more, err := list(v, dfs.Ino(req.Ino), req.Off, int(min(req.Limit, extentsMax)))
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(extents, func(e dfs.Extent) bool { return e.End() >= req.End }); req.End > 0 && i >= 0 && i+1 < len(extents) {
			extents, more = extents[:i+1], true
		}
		s.scatter.Listed(&attr, extents)
		out = &metapb.ExtentsReply{Attr: rpc.AttrToProto(&attr), Extents: rpc.ExtentsToProto(extents), More: more}
		return nil
	})
	if err == nil {
		out.Leases = leases
		return out, nil
	}
	errno, err := verdict(err)
	return &metapb.ExtentsReply{Errno: errno}, err
}

// Near lists small files with inode numbers near each other. Files that were created one after the other are often
// read one after the other.
func (s *Server) Near(ctx context.Context, req *metapb.NearRequest) (*metapb.NearReply, error) {
	l, err := servingReads(ctx, s, req.Session)
	if err != nil {
		return nil, err
	}
	if len(req.Shared)+len(req.Exclusive) > 0 {
		return l.leases.Revalidate(ctx, req)
	}
	session, from := dfs.SessionID(req.Session), dfs.Ino(req.From)
	to := dfs.Ino(min(req.To, req.From+nearMax))
	out := &metapb.NearReply{}
	if from >= to {
		return out, nil
	}
	// Grant the leases before the read that they cover.
	list, err := s.smallFiles(ctx, from, to, false)
	if err != nil {
		return nil, err
	}
	inos := make([]dfs.Ino, len(list))
	for i := range list {
		inos[i] = list[i].Attr.Ino
	}
	out.Leases = l.leases.GrantSpeculative(session, l.leases.Shared(session, inos), inos...)
	if len(out.Leases) == 0 {
		return out, nil
	}
	if list, err = s.smallFiles(ctx, from, to, true); err != nil {
		return nil, err
	}
	under := leasedInodes(out.Leases)
	for i := range list {
		if f := &list[i]; under[f.Attr.Ino] {
			out.Files = append(out.Files, &metapb.NearFile{Attr: rpc.AttrToProto(&f.Attr), Extents: rpc.ExtentsToProto(f.Extents)})
		}
	}
	return out, nil
}

func (s *Server) smallFiles(ctx context.Context, from, to dfs.Ino, extents bool) (list []query.SmallFile, err error) {
	err = s.read(ctx, func(v meta.View) (err error) {
		list, err = query.SmallFiles(v, from, to, extents)
		return err
	})
	return list, err
}

// leasedInodes returns the inodes of leases.
func leasedInodes(leases []*metapb.Lease) map[dfs.Ino]bool {
	under := make(map[dfs.Ino]bool, len(leases))
	for _, l := range leases {
		under[dfs.Ino(l.Ino)] = true
	}
	return under
}

// ReadDir lists a part of a folder.
func (s *Server) ReadDir(ctx context.Context, req *metapb.ReadDirRequest) (*metapb.ReadDirReply, error) {
	if req.Hint {
		return s.prefetchDir(ctx, req)
	}
	l, leases, err := s.leaseToList(ctx, req.Session, dfs.Ino(req.Ino))
	if err != nil {
		return nil, err
	}
	var list meta.Listing
	var old *metapb.Attr
	err = s.read(ctx, func(v meta.View) (err error) {
		if list, err = s.list(v, req); err != nil || !dfs.Ino(req.Ino).InSnapshot() {
			return err
		}
		dir, err := v.GetAttr(dfs.Ino(req.Ino)) // a mount must know whether it is guarded
		old = rpc.AttrToProto(&dir)
		return err
	})
	var extents map[dfs.Ino][]dfs.Extent
	if err == nil && req.Plus {
		inos := l.leases.Available(inodes(&list))
		var more []*metapb.Lease
		read := func(ctx context.Context, some []dfs.Ino) (err error) {
			inos = some
			more, err = l.leases.Read(ctx, dfs.SessionID(req.Session), inos...)
			return err
		}
		if req.PlusOptional {
			err = l.leases.Optionally(ctx, dfs.SessionID(req.Session), inos, false, l.history.SpaceIsShort, read)
		} else {
			err = read(ctx, inos)
		}
		if err != nil {
			return nil, err
		}
		leases = append(leases, more...)
		if extents, err = s.attributes(ctx, &list, req.Extents, func(ino dfs.Ino) bool { return len(inos) == len(list.Entries) || slices.Contains(inos, ino) }); err != nil {
			return nil, err
		}
	}
	if err != nil {
		errno, err := verdict(err)
		return &metapb.ReadDirReply{Errno: errno}, err
	}
	out := folderListing(&list, extents, leases)
	out.Attr = old
	if len(req.Ahead) > 0 {
		grant := func(inos []dfs.Ino) []*metapb.Lease {
			return l.leases.GrantSpeculative(dfs.SessionID(req.Session), true, inos...)
		}
		err = l.history.ListAhead(ctx, history.Ahead{Folders: req.Ahead, Cred: s.credOf(req.Session, req.Cred), Extents: allExtents, Grant: grant}, out)
	}
	return out, err
}

// prefetchDir is ReadDir for a client that expects requests for the entries. It grants speculative leases.
func (s *Server) prefetchDir(ctx context.Context, req *metapb.ReadDirRequest) (*metapb.ReadDirReply, error) {
	session, ino := dfs.SessionID(req.Session), dfs.Ino(req.Ino)
	l, err := servingReads(ctx, s, req.Session)
	if err != nil {
		return nil, err
	}
	leases := l.leases.GrantSpeculative(session, true, ino)
	if len(leases) == 0 {
		return &metapb.ReadDirReply{End: true}, nil
	}
	var list meta.Listing
	var dir dfs.Attr
	err = s.read(ctx, func(v meta.View) (err error) {
		if dir, err = v.GetAttr(ino); err == nil {
			list, err = s.list(v, req)
		}
		return err
	})
	var extents map[dfs.Ino][]dfs.Extent
	if err == nil {
		// If other sessions use the folder, they are likely to use the files too.
		more := l.leases.GrantSpeculative(session, !leases[0].Exclusive, inodes(&list)...)
		under := leasedInodes(more)
		leases = append(leases, more...)
		extents, err = s.attributes(ctx, &list, req.Extents, func(ino dfs.Ino) bool { return under[ino] })
	}
	if err != nil {
		errno, err := verdict(err)
		return &metapb.ReadDirReply{Errno: errno, End: true}, err
	}
	out := folderListing(&list, extents, leases)
	out.Attr = rpc.AttrToProto(&dir)
	return out, nil
}

// list reads the entries that a request asks for, without attributes.
func (s *Server) list(v meta.View, req *metapb.ReadDirRequest) (meta.Listing, error) {
	limit := int(min(req.Limit, entriesMax))
	return v.ReadDir(s.credOf(req.Session, req.Cred), dfs.Ino(req.Ino), req.Cookie, max(limit, 1), false)
}

// folderListing makes the reply.
func folderListing(list *meta.Listing, extents map[dfs.Ino][]dfs.Extent, leases []*metapb.Lease) *metapb.ReadDirReply {
	out := &metapb.ReadDirReply{Entries: make([]*metapb.DirEntry, 0, len(list.Entries)), End: list.End, Parent: uint64(list.Parent), Leases: leases}
	for i := range list.Entries {
		e := &list.Entries[i]
		p := &metapb.DirEntry{Name: []byte(e.Name), Ino: uint64(e.Ino), Type: e.Type, Cookie: e.Cookie}
		if e.Attr.Ino != 0 {
			p.Attr, p.Extents = rpc.AttrToProto(&e.Attr), rpc.ExtentsToProto(extents[e.Ino])
		}
		out.Entries = append(out.Entries, p)
	}
	return out
}

// inodes returns the inodes of the entries.
func inodes(list *meta.Listing) []dfs.Ino {
	inos := make([]dfs.Ino, len(list.Entries))
	for i := range list.Entries {
		inos[i] = list.Entries[i].Ino
	}
	return inos
}

// attributes adds attributes to the entries of a listing that which selects. An inode that was removed
// since gets none. withExtents also returns the extents that small files have with those attributes.
func (s *Server) attributes(ctx context.Context, list *meta.Listing, withExtents bool, which func(dfs.Ino) bool) (extents map[dfs.Ino][]dfs.Extent, err error) {
	var present, hidden []*dfs.Entry
	for i := range list.Entries {
		switch e := &list.Entries[i]; {
		case !which(e.Ino):
		case e.Ino.IsHidden():
			hidden = append(hidden, e)
		default:
			present = append(present, e)
		}
	}
	most := 0
	if withExtents {
		most = smallExtents
	}
	err = s.read(ctx, func(v meta.View) (err error) {
		if extents, err = query.AddAttrs(v, present, most); err != nil {
			return err
		}
		for _, e := range hidden {
			if e.Attr, err = v.GetAttr(e.Ino); err == nil && withExtents {
				extents[e.Ino], err = allExtents(v, &e.Attr)
			}
			if _, failure := verdict(err); failure != nil {
				return failure
			}
		}
		return nil
	})
	return extents, err
}

// Readlink returns a symlink's target.
func (s *Server) Readlink(ctx context.Context, req *metapb.ReadlinkRequest) (*metapb.ReadlinkReply, error) {
	var target string
	_, err := s.readUnder(ctx, req.Session, dfs.Ino(req.Ino), func(v meta.View) (err error) {
		target, err = v.Readlink(dfs.Ino(req.Ino))
		return err
	})
	errno, err := verdict(err)
	return &metapb.ReadlinkReply{Errno: errno, Target: []byte(target)}, err
}

// GetXattr reads an extended attribute.
func (s *Server) GetXattr(ctx context.Context, req *metapb.GetXattrRequest) (*metapb.GetXattrReply, error) {
	var value []byte
	_, err := s.readUnder(ctx, req.Session, dfs.Ino(req.Ino), func(v meta.View) (err error) {
		value, err = v.GetXattr(s.credOf(req.Session, req.Cred), dfs.Ino(req.Ino), leader.Name(req.Name))
		return err
	})
	errno, err := verdict(err)
	return &metapb.GetXattrReply{Errno: errno, Value: value}, err
}

// ListXattr lists the names of extended attributes.
func (s *Server) ListXattr(ctx context.Context, req *metapb.ListXattrRequest) (*metapb.ListXattrReply, error) {
	var names []string
	_, err := s.readUnder(ctx, req.Session, dfs.Ino(req.Ino), func(v meta.View) (err error) {
		names, err = v.ListXattr(s.credOf(req.Session, req.Cred), dfs.Ino(req.Ino))
		return err
	})
	errno, err := verdict(err)
	out := &metapb.ListXattrReply{Errno: errno}
	for _, n := range names {
		out.Names = append(out.Names, []byte(n))
	}
	return out, err
}
