package client

import (
	"context"
	"errors"

	"dfs"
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
	attr, lease, err = fs.lookupReal(ctx, cred, parent, name)
	fs.polling.LookedUp(parent, name, errors.Is(err, dfs.ENOENT) && usePolling.on())
	if errors.Is(err, dfs.ENOENT) && isHiddenName(name) && !parent.IsHidden() {
		attr, err = fs.lookupHiddenFolder(ctx, cred, parent, name)
		return attr, 0, err
	}
	return attr, lease, err
}

// lookupReal is LookupName without the hidden folders of a real folder.
func (fs *FS) lookupReal(ctx context.Context, cred dfs.Cred, parent dfs.Ino, name string) (attr dfs.Attr, lease uint64, err error) {
	if parent.IsHidden() {
		attr, err = fs.lookupInHidden(ctx, cred, parent, name)
		return attr, 0, err
	}
	if cred.Checked {
		lease = fs.NameLease(parent) // before the lookup: if it is the same afterwards, nothing was recalled meanwhile
		at := fs.leases.now()
		attr, err, known := fs.leases.lookup(parent, name)
		lacking := parent
		if !known && lease != 0 { // a path leads to the folder of a turn, and a plain read would cut another client's turn short
			lacking = fs.leases.child(parent, name)
		}
		if !known && (lacking != 0 && fs.awaitTurn(ctx, lacking) || fs.askMissed(ctx, parent)) {
			lease = fs.NameLease(parent)
			attr, err, known = fs.leases.lookup(parent, name)
		}
		for !known && (regain(ctx, fs, parent) || regain(ctx, fs, fs.leases.child(parent, name))) { // each inode once
			lease = fs.NameLease(parent)
			attr, err, known = fs.leases.lookup(parent, name)
		}
		if !known && fs.prefetchNames(ctx, cred, parent) {
			lease = fs.NameLease(parent)
			attr, err, known = fs.leases.lookup(parent, name)
		}
		if known {
			if err != nil {
				return dfs.Attr{}, lease, err
			}
			attr, err = fs.show(ctx, at, attr, (*inode).cacheLeased)
			return attr, lease, err
		}
	}
	defer fs.holdTurn(parent)()
	reads := fs.near.reads.Add(-1) >= 0
	for about := (subject{ino: parent, name: name}); ; about = anything {
		at, reply, err := askFlushed(ctx, fs, about, metapb.MetaClient.Lookup, func(session uint64) *metapb.LookupRequest {
			return &metapb.LookupRequest{Parent: uint64(parent), Name: []byte(name), Cred: rpc.CredToProto(cred), Session: session, Extents: reads}
		})
		if reply == nil {
			return dfs.Attr{}, 0, err
		}
		if ino := dfs.Ino(reply.Attr.GetIno()); fs.leases.hasQueued(subject{ino: ino}) {
			continue // the leader lacks changes of the inode that the name leads to
		}
		fs.leases.cacheReply(at, reply)
		fs.cacheLookup(at, parent, name, reply, err)
		lease = fs.leases.leaseFor(parent, at)
		if err != nil {
			return dfs.Attr{}, lease, err
		}
		attr := rpc.AttrFromProto(reply.Attr)
		if len(reply.Extents) > 0 {
			fs.leases.cacheExtents(at, &attr, reply.Extents)
		}
		attr, err = fs.show(ctx, at, attr, (*inode).cacheAttr)
		return attr, lease, err
	}
}

// cacheLookup caches what the leader has found under a name: an inode, or the errno err.
func (fs *FS) cacheLookup(at requestTime, parent dfs.Ino, name string, reply *metapb.LookupReply, err error) {
	fs.countLookup(parent, reply.Cookie)
	switch {
	case !nameable(name):
	case err == nil:
		fs.leases.cacheName(at, parent, name, dfs.Ino(reply.Attr.GetIno()))
	case errors.Is(err, dfs.ENOENT):
		fs.leases.cacheAbsent(at, parent, name)
	}
}
