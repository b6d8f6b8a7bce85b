package fuse

import (
	"dfs"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Rename is rename(2) and renameat2(2).
func (fs *fileSystem) Rename(cancel <-chan struct{}, input *gofuse.RenameIn, name, newName string) (status gofuse.Status) {
	r := fs.begin(opRename, cancel, &input.InHeader)
	defer r.end(&status)
	r.facts.Name = name
	if input.Flags&^(dfs.RenameNoReplace|dfs.RenameExchange|dfs.RenameWhiteout) != 0 {
		return gofuse.EINVAL
	}
	from, to := fs.ino(input.NodeId), fs.ino(input.Newdir)
	fromLease, toLease := fs.client.NameLease(from), fs.client.NameLease(to)
	source, target := entry{input.NodeId, name}, entry{input.Newdir, newName}
	r.target = target
	victim := r.victim(&input.InHeader, to, newName, input.Flags == 0 && fs.places.has(target))
	err := r.once(func() error {
		if err := r.recheckChange(to, newName); err != nil {
			return err
		}
		return fs.client.Rename(r, fs.remover(&input.InHeader), from, name, to, newName, input.Flags)
	}, nil)
	if err == nil {
		fs.places.turn(uint64(victim.Ino), true)
		fs.places.renamed(source, target, input.Flags&dfs.RenameExchange != 0)
		fs.kernel.replays.Renamed(from, name, to, newName, input.Flags&dfs.RenameExchange != 0)
		fs.last.renamesIn(source.folder).Add(1)
		fs.last.renamesIn(target.folder).Add(1)
		fs.expireInStandIn(source, target)
		fs.folderChanged(to, input.Pid)
		fs.nameMoved(from, name, to, newName, toLease)
		if input.Flags&dfs.RenameExchange != 0 {
			fs.nameMoved(to, newName, from, name, fromLease)
		}
	}
	return r.status(fs.durable(r, err))
}
