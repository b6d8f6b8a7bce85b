package server

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/meta/raft/group"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Bounds of one request.
const (
	mutationsMax     = 1024
	mutateBytesMax   = 2 << 20 // so that an entry of the Raft log holds some requests and fits in a message
	commitFilesMax   = 8192
	commitExtentsMax = 65536
	commitChunksMax  = 4096
	nameBytesMax     = dfs.NameMax + 1 // one more than allowed, so that the state answers ENAMETOOLONG
	targetBytesMax   = dfs.PathMax + 1
	groupsMax        = 65536
	accessMax        = 4096
)

// operation converts a change, and checks its sizes, because a client may be hostile.
func operation(m *metapb.Mutation) (meta.Op, error) {
	if err := group.Bound("groups", len(m.GetCred().GetGroups()), groupsMax); err != nil {
		return nil, err
	}
	switch op := m.GetOp().(type) {
	case *metapb.Mutation_Create:
		o := op.Create
		if err := group.Bound("symlink target", len(o.Target), targetBytesMax); err != nil {
			return nil, err
		}
		return &meta.Create{Parent: dfs.Ino(o.Parent), Name: leader.Name(o.Name), Ino: dfs.Ino(o.Ino), Mode: o.Mode, Rdev: o.Rdev, Target: string(o.Target), Excl: o.Excl, Tmpfile: o.Tmpfile, Umask: o.Umask}, nil
	case *metapb.Mutation_Link:
		return &meta.Link{Ino: dfs.Ino(op.Link.Ino), Parent: dfs.Ino(op.Link.Parent), Name: leader.Name(op.Link.Name)}, nil
	case *metapb.Mutation_Unlink:
		return &meta.Unlink{Parent: dfs.Ino(op.Unlink.Parent), Name: leader.Name(op.Unlink.Name)}, nil
	case *metapb.Mutation_Rmdir:
		return &meta.Rmdir{Parent: dfs.Ino(op.Rmdir.Parent), Name: leader.Name(op.Rmdir.Name)}, nil
	case *metapb.Mutation_Rename:
		o := op.Rename
		return &meta.Rename{Parent: dfs.Ino(o.Parent), Name: leader.Name(o.Name), NewParent: dfs.Ino(o.NewParent), NewName: leader.Name(o.NewName), Flags: o.Flags, Whiteout: dfs.Ino(o.Whiteout)}, nil
	case *metapb.Mutation_SetAttr:
		return setAttr(op.SetAttr), nil
	case *metapb.Mutation_SetXattr:
		o := op.SetXattr
		if err := group.Bound("xattr value", len(o.Value), dfs.XattrMax+1); err != nil {
			return nil, err
		}
		return &meta.SetXattr{Ino: dfs.Ino(o.Ino), Name: leader.Name(o.Name), Value: o.Value, Flags: o.Flags}, nil
	case *metapb.Mutation_RemoveXattr:
		return &meta.RemoveXattr{Ino: dfs.Ino(op.RemoveXattr.Ino), Name: leader.Name(op.RemoveXattr.Name)}, nil
	case *metapb.Mutation_Commit:
		return commit(op.Commit)
	case *metapb.Mutation_Fallocate:
		o := op.Fallocate
		return &meta.Fallocate{Ino: dfs.Ino(o.Ino), Mode: o.Mode, Off: o.Off, Len: o.Len}, nil
	case *metapb.Mutation_CopyRange:
		o := op.CopyRange
		return &meta.CopyRange{From: dfs.Ino(o.From), FromOff: o.FromOff, To: dfs.Ino(o.To), ToOff: o.ToOff, Len: o.Len}, nil
	case *metapb.Mutation_SetLock:
		o := op.SetLock
		if err := group.Bound("bytes of a lock's name", len(o.GetLock().GetName()), nameBytesMax); err != nil {
			return nil, err
		}
		return &meta.SetLock{Ino: dfs.Ino(o.Ino), Lock: rpc.LockFromProto(o.Lock), Closed: o.Closed}, nil
	case *metapb.Mutation_PutLocks:
		o := op.PutLocks
		locks := make(dfs.Locks, len(o.Locks))
		for i, l := range o.Locks {
			locks[i] = rpc.LockFromProto(l)
		}
		return &meta.PutLocks{Ino: dfs.Ino(o.Ino), Locks: locks}, nil
	case *metapb.Mutation_SetPolicy:
		return &meta.SetPolicy{Ino: dfs.Ino(op.SetPolicy.Ino), Layout: layout(op.SetPolicy.Layout), KeepTimes: op.SetPolicy.KeepTimes}, nil
	case *metapb.Mutation_Access:
		o := op.Access
		if err := group.Bound("inodes read", len(o.Inos), accessMax); err != nil {
			return nil, err
		}
		access := &meta.Access{Inodes: make([]dfs.Ino, len(o.Inos)), Times: make([]dfs.Time, len(o.Times))}
		for i, ino := range o.Inos {
			access.Inodes[i] = dfs.Ino(ino)
		}
		for i, t := range o.Times {
			access.Times[i] = rpc.TimeFromProto(t)
		}
		return access, nil
	case *metapb.Mutation_Closed:
		closed := &meta.Closed{}
		for _, f := range op.Closed.GetFiles() {
			closed.Files = append(closed.Files, meta.ClosedFile{Ino: dfs.Ino(f.GetIno()), UID: f.GetUid()})
		}
		return closed, group.Bound("closed files", len(closed.Files), accessMax)
	case *metapb.Mutation_GrantIds:
		return &meta.GrantIDs{Inodes: op.GrantIds.Inodes, Chunks: op.GrantIds.Chunks}, nil
	}
	return nil, status.Error(codes.InvalidArgument, "a change of a kind that this master does not know: upgrade the masters first")
}

// layout returns 0, which is no layout, for an invalid number.
func layout(n uint32) dfs.Layout {
	if l := dfs.Layout(n); uint32(l) == n && l.Valid() {
		return l
	}
	return 0
}

func setAttr(o *metapb.SetAttr) *meta.SetAttr {
	op := &meta.SetAttr{
		Ino: dfs.Ino(o.Ino), Mode: o.Mode, UID: o.Uid, GID: o.Gid, Size: o.Size,
		AtimeNow: o.AtimeNow, MtimeNow: o.MtimeNow, Handle: o.Handle, KillSuid: o.KillSuid,
	}
	if o.Atime != nil {
		t := rpc.TimeFromProto(o.Atime)
		op.Atime = &t
	}
	if o.Mtime != nil {
		t := rpc.TimeFromProto(o.Mtime)
		op.Mtime = &t
	}
	return op
}

func commit(o *metapb.Commit) (meta.Op, error) {
	if err := group.Bound("commit of files", len(o.Files), commitFilesMax); err != nil {
		return nil, err
	}
	if err := group.Bound("commit of chunks", len(o.Chunks), commitChunksMax); err != nil {
		return nil, err
	}
	op := &meta.Commit{Files: make([]meta.FileCommit, len(o.Files)), Chunks: make([]meta.ChunkCommit, len(o.Chunks))}
	extents := 0
	for i, f := range o.Files {
		if extents += len(f.Extents) + len(f.Was); extents > commitExtentsMax {
			return nil, group.Bound("commit of extents", extents, commitExtentsMax)
		}
		op.Files[i] = meta.FileCommit{
			Ino: dfs.Ino(f.Ino), Extents: rpc.ExtentsFromProto(f.Extents), SizeMin: f.SizeMin, Mtime: rpc.TimeFromProto(f.Mtime), KillSuid: f.KillSuid, Ctime: rpc.TimeFromProto(f.Ctime), Seq: f.Seq,
			Move: f.Move, Was: rpc.ExtentsFromProto(f.Was),
		}
	}
	for i, c := range o.Chunks {
		if err := group.Bound("servers of a chunk", len(c.Servers), dfs.DataMax+dfs.ParityMax); err != nil {
			return nil, err
		}
		servers := make([]dfs.NodeID, len(c.Servers))
		for j, id := range c.Servers {
			servers[j] = dfs.NodeID(id)
		}
		op.Chunks[i] = meta.ChunkCommit{Chunk: dfs.ChunkID(c.Chunk), Committed: c.Committed, Servers: servers, Sealed: c.Sealed}
	}
	return op, nil
}
