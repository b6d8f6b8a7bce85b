package client

import (
	"context"
	"errors"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/client/internal/queue"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Lookup finds a name in a folder.
func (fs *FS) Lookup(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) (dfs.Attr, error) {
	attr, _, err := fs.LookupName(ctx, cred, parent, name)
	return attr, err
}

// LookupName is Lookup. It also names the lease on the folder under which the kernel may cache the
// result, also that the name is absent: see TellName. 0: there is none.
func (fs *FS) LookupName(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) (attr dfs.Attr, lease uint64, err error) {
	fs.awaitOperation(ctx)
	if attr, lease, err = fs.lookupReal(ctx, cred, parent, name); attr.Flags&dfs.FlagVersioned != 0 {
		if in := fs.find(attr.Ino); in != nil { // flushForTrash must find it also in a folder without a lease
			in.setName(parent, name)
			in.release()
		}
	}
	fs.leases.With(func() { fs.advice.Sought(parent, name, errors.Is(err, dfs.ENOENT)) })
	if errors.Is(err, dfs.ENOENT) && isHiddenName(name) && !parent.IsHidden() {
		attr, err = fs.lookupHiddenFolder(ctx, cred, parent, name)
		return attr, 0, err
	}
	return attr, lease, err
}

// staleMax bounds the tries of a lookup whose file is freed each time. The timeout does not: each request has its own.
const staleMax = 8

// lookupReal is LookupName without the hidden folders of a real folder.
func (fs *FS) lookupReal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) (attr dfs.Attr, under uint64, err error) {
	if parent.IsHidden() {
		attr, err = fs.lookupInHidden(ctx, cred, parent, name)
		return attr, 0, err
	}
	if cred.Checked {
		under = fs.NameLease(parent) // before the lookup: if it is the same afterwards, nothing was recalled meanwhile
		at := fs.leases.Now()
		attr, err, known := fs.leases.Lookup(parent, name)
		lacking := parent
		if !known && under != 0 { // a path leads to the folder of a turn, and a plain read would cut another client's turn short
			lacking = fs.leases.Child(parent, name)
		}
		if !known && (lacking != 0 && fs.awaitTurn(ctx, lacking) || fs.askMissed(ctx, parent)) {
			under = fs.NameLease(parent)
			attr, err, known = fs.leases.Lookup(parent, name)
		}
		for !known && (fs.ahead.Revalidate(ctx, parent) || fs.ahead.Revalidate(ctx, fs.leases.Child(parent, name))) { // each inode once
			under = fs.NameLease(parent)
			attr, err, known = fs.leases.Lookup(parent, name)
		}
		if !known && fs.ahead.PrefetchNames(ctx, cred, parent) {
			under = fs.NameLease(parent)
			attr, err, known = fs.leases.Lookup(parent, name)
		}
		if known {
			if err != nil {
				return dfs.Attr{}, under, err
			}
			if attr, err = fs.show(ctx, at, attr, (*inode).cacheLeased); !errors.Is(err, dfs.ESTALE) {
				return attr, under, err
			}
		}
	}
	defer fs.ahead.HoldTurn(parent)()
	reads, stale := fs.ahead.WantsExtents(), 0
	for about := (lease.Subject{Ino: parent, Name: name}); ; about = lease.Anything {
		at, reply, err := queue.AskFlushed(ctx, fs.changes, about, metapb.MetaClient.Lookup, func(session uint64) *metapb.LookupRequest {
			return &metapb.LookupRequest{Parent: uint64(parent), Name: []byte(name), Cred: rpc.CredToProto(cred), Session: session, Extents: reads}
		})
		if reply == nil {
			return dfs.Attr{}, 0, err
		}
		if ino := dfs.Ino(reply.Attr.GetIno()); fs.leases.HasQueued(lease.Subject{Ino: ino}) {
			continue // the leader lacks changes of the inode that the name leads to
		}
		fs.leases.CacheReply(at, reply)
		fs.cacheLookup(at, parent, name, reply, err)
		under = fs.leases.LeaseFor(parent, at)
		if err != nil {
			return dfs.Attr{}, under, err
		}
		attr := rpc.AttrFromProto(reply.Attr)
		if len(reply.Extents) > 0 {
			fs.leases.CacheExtents(at, &attr, reply.Extents)
		}
		attr, err = fs.show(ctx, at, attr, (*inode).cacheAttr)
		if stale++; !errors.Is(err, dfs.ESTALE) || stale == staleMax { // else the file has lost the name meanwhile
			return attr, under, err
		}
	}
}

// cacheLookup caches what the leader has found under a name: an inode, or the errno err.
func (fs *FS) cacheLookup(at lease.RequestTime, parent dfs.Ino, name string, reply *metapb.LookupReply, err error) {
	fs.ahead.CountLookup(parent, reply.Cookie)
	switch {
	case !lease.Nameable(name):
	case err == nil:
		fs.leases.CacheName(at, parent, name, dfs.Ino(reply.Attr.GetIno()))
	case errors.Is(err, dfs.ENOENT):
		fs.leases.CacheAbsent(at, parent, name)
	}
}
