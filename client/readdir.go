package client

import (
	"context"

	"dfs"
	"dfs/client/internal/ahead"
	"dfs/client/internal/lease"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// Listing is a part of a folder.
type Listing struct {
	Entries []dfs.Entry // without "." and ".."
	End     bool        // these are the last entries
	Parent  dfs.Ino     // for ".."; of the root, the root

	// Lease names the lease on the folder under which the kernel may cache the listing. No two
	// leases have the same name. 0: there is none.
	Lease uint64

	// Unguarded says that a folder of a snapshot is known to lack dfs.FlagGuarded.
	Unguarded bool
}

// ReadDir lists up to limit entries behind the one with that cookie; 0 begins. With plus, each
// entry has its Attr, unless the inode was just removed or is unavailable. A Listing may be shorter than limit before the end.
func (fs *FS) ReadDir(ctx context.Context, cred dfs.Cred, ino dfs.Ino, cookie uint64, limit int, plus bool) (list Listing, err error) {
	fs.awaitOperation(ctx)
	limit = max(1, min(limit, ahead.ListMax))
	at := fs.leases.Now()
	var listed lease.RequestTime
	known := false
	if parent, ends := fs.old.Ends(ino, cookie); ends && cred.Checked {
		return Listing{End: true, Parent: parent}, nil
	} else if cred.Checked {
		var cached lease.List
		cached, listed, known = fs.leases.List(ino, cookie, limit, plus)
		list = Listing{Entries: cached.Entries, End: cached.End, Parent: cached.Parent}
	}
	if !known {
		if list, listed, err = fs.askEntries(ctx, cred, ino, cookie, limit, plus); err != nil {
			return Listing{}, err
		}
		at = listed
	}
	if !fs.cfg.NoDirAtime {
		fs.accessedIno(ino)
	}
	for i := range list.Entries {
		e := &list.Entries[i]
		if e.Attr.Ino == 0 {
			continue
		}
		if shown, err := fs.show(ctx, at, e.Attr, (*inode).cacheLeased); err == nil {
			e.Attr = shown
		} else if !rpc.IsVerdict(err) {
			return Listing{}, err
		}
	}
	list.Lease = fs.leases.LeaseFor(ino, listed)
	return list, nil
}

// askEntries requests entries. A program that has come beyond the first part is likely to go on. So the client
// requests as many as it can, and keeps the rest, unless the folder has changed since the last part.
func (fs *FS) askEntries(ctx context.Context, cred dfs.Cred, ino dfs.Ino, cookie uint64, limit int, plus bool) (Listing, lease.RequestTime, error) {
	req := &metapb.ReadDirRequest{Ino: uint64(ino), Cookie: cookie, Limit: uint32(limit), Plus: plus, Cred: rpc.CredToProto(cred)}
	req.PlusOptional = fs.kernel.Present() && !ino.IsHidden()
	if cookie != 0 && cred.Checked && fs.leases.HasPage(ino) {
		req.Limit = ahead.ListMax
	}
	under := fs.old.Lease(ino)
	at, reply, err := fs.ahead.AskPage(ctx, req)
	if err == nil && ino.InSnapshot() && reply.Attr != nil { // older leaders send none
		err = fs.old.EndList(under, reply)
	}
	if err != nil {
		return Listing{}, at, err
	}
	list := Listing{Entries: make([]dfs.Entry, min(limit, len(reply.Entries))), End: reply.End && len(reply.Entries) <= limit, Parent: dfs.Ino(reply.Parent)}
	list.Unguarded = reply.Attr != nil && reply.Attr.Flags&dfs.FlagGuarded == 0
	for i, e := range reply.Entries[:len(list.Entries)] {
		list.Entries[i] = dfs.Entry{Name: string(e.Name), Ino: dfs.Ino(e.Ino), Type: e.Type, Cookie: e.Cookie}
		if e.Attr != nil {
			list.Entries[i].Attr = rpc.AttrFromProto(e.Attr)
		}
	}
	fs.leases.CachePage(at, ino, cookie, reply)
	return list, at, nil
}

// CountsEachListing reports whether each listing of a folder counts as an access to it.
func (fs *FS) CountsEachListing() bool { return fs.cfg.Atime == StrictAtime }
