package client

import (
	"cmp"
	"context"

	"dfs"
	"dfs/client/internal/lease"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// flushForTrash writes back the file at a name that is about to go, if the trash or a bucket with versions may take the file.
func (fs *FS) flushForTrash(ctx context.Context, parent dfs.Ino, name string) error {
	dir, known := fs.leases.Attr(parent)
	trash := fs.Rules()&dfs.RuleTrash != 0
	if known && dir.Flags&dfs.FlagAside == 0 && !trash {
		return nil
	}
	at := lease.NameIn{Parent: parent, Name: name}
	attr, absent := lease.CachedAt(fs.leases, at)
	in := fs.named(parent, name)
	if in != nil {
		defer in.release()
		in.mu.Lock()
		attr = cmp.Or(attr, new(in.attr))
		in.mu.Unlock()
	}
	kept := dir.Flags&dfs.FlagAside != 0 || in != nil && attr.Flags&dfs.FlagVersioned != 0
	old := trash && !absent && fs.trashes.NoteRemoval(at, attr, fs.link.LeaderTime().Unix())
	if in == nil || !kept && !old && fs.Rules()&dfs.RuleTrashAll == 0 {
		return nil
	}
	ctx, cancel := fs.life.Bound(ctx)
	defer cancel()
	if !kept {
		if takes := fs.trashes.Takes(ctx, fs.changes, parent); takes == metapb.TrashTakes_TRASH_NOTHING || takes == metapb.TrashTakes_TRASH_OLD && !old {
			return nil
		}
	}
	seq, err := in.submit(ctx)
	if err == nil && seq > 0 {
		fs.app.Push()
		fs.changes.Hurry()
		err = in.file.Wait(ctx, seq)
	}
	if rpc.IsVerdict(err) {
		return nil // a program must be able to remove files from full servers
	}
	return err
}
