package meta

import (
	"dfs"
	"dfs/internal/protocol/format"
	"dfs/internal/transfer/staging"
	"dfs/meta/row"
)

func (o *Create) apply(tx *tx) (Reply, error) {
	if err := tx.needSession(); err != nil {
		return Reply{}, err
	}
	if o.Tmpfile {
		return o.tmpfile(tx)
	}
	mode, err := o.check()
	if err != nil {
		return Reply{}, err
	}
	if isDot(o.Name) {
		return Reply{}, dfs.EEXIST
	}
	parent, err := tx.dir(o.Parent)
	if err != nil {
		return Reply{}, err
	}
	b, i, err := tx.search(parent, o.Name)
	if err != nil {
		return Reply{}, err
	}
	if i >= 0 {
		return o.existing(tx, b.List[i])
	}
	if err := tx.mayAdd(parent, b); err != nil {
		return Reply{}, err
	}
	if err := tx.mayOutdo(parent, o.Name, mode); err != nil {
		return Reply{}, err
	}
	cred := &tx.c.Cred
	isDir := mode&dfs.TypeMask == dfs.TypeDir
	if t := mode & dfs.TypeMask; !cred.Checked && !root(cred) && (t == dfs.TypeBlock || t == dfs.TypeChar && o.Rdev != 0) {
		return Reply{}, dfs.EPERM // needs CAP_MKNOD, except for character device 0,0, which is a whiteout
	}
	if isDir && parent.Nlink >= dfs.LinkMax {
		return Reply{}, dfs.EMLINK
	}
	if err := tx.checkIno(o.Ino); err != nil {
		return Reply{}, err
	}

	in := tx.newInode(o.Ino, mode)
	in.Rdev, in.Layout, in.Area = o.Rdev, parent.Layout, parent.Area
	switch {
	case isDir:
		in.Nlink, in.Parent = 2, parent.Ino
	case in.Type() == dfs.TypeLink:
		in.Target, in.Size = o.Target, uint64(len(o.Target))
	}
	inheritGroup(in, parent, cred)
	if err := tx.inheritACL(in, parent, o.Umask); err != nil {
		return Reply{}, err
	}
	tx.created(in)
	if err := tx.addName(b, o.Name, in); err != nil {
		return Reply{}, err
	}
	if err := tx.inheritMoved(in, parent, o.Name); err != nil {
		return Reply{}, err
	}
	dirs := 0
	if isDir {
		dirs = 1
	}
	tx.changeDir(parent, 1, dirs)
	if staging.Parks(o.Mode, o.Umask) && root(cred) && tx.memo.level >= format.TrashlessParking && tx.memo.Rules&dfs.RuleTrash != 0 {
		err = tx.putTrashRule(in.Ino, TrashRule{}, false)
	}
	return tx.attr(in), err
}

// check checks the request by itself, and returns the mode.
func (o *Create) check() (mode uint32, err error) {
	if err := checkName(o.Name); err != nil {
		return 0, err
	}
	mode = o.Mode & (dfs.TypeMask | ModePerm)
	switch mode & dfs.TypeMask {
	case 0: // mknod(2): the same as a regular file
		mode |= dfs.TypeFile
	case dfs.TypeFile, dfs.TypeSocket, dfs.TypeFIFO, dfs.TypeBlock, dfs.TypeChar:
	case dfs.TypeDir:
		mode &^= modeSetuid | modeSetgid // mkdir(2) sets neither; setgid is inherited only
	case dfs.TypeLink:
		mode = dfs.TypeLink | 0o777 // POSIX leaves this open, and Linux does it
		switch {
		case o.Target == "":
			return 0, dfs.ENOENT
		case len(o.Target) >= dfs.PathMax:
			return 0, dfs.ENAMETOOLONG
		}
		return mode, nil
	default:
		return 0, dfs.EINVAL
	}
	if o.Target != "" {
		return 0, dfs.EINVAL
	}
	return mode, nil
}

// existing answers a Create whose name exists: open(2) with O_CREAT opens it.
func (o *Create) existing(tx *tx, e row.Dentry) (Reply, error) {
	if t := o.Mode & dfs.TypeMask; o.Excl || t != 0 && t != dfs.TypeFile {
		return Reply{}, dfs.EEXIST
	}
	if e.Mode == dfs.TypeDir {
		return Reply{}, dfs.EISDIR
	}
	in, err := tx.entryInode(e)
	if err != nil {
		return Reply{}, err
	}
	rep := tx.attr(in)
	rep.Existed = true
	return rep, nil
}

// tmpfile is open(O_TMPFILE).
func (o *Create) tmpfile(tx *tx) (Reply, error) {
	if t := o.Mode & dfs.TypeMask; o.Name != "" || o.Target != "" || t != 0 && t != dfs.TypeFile {
		return Reply{}, dfs.EINVAL
	}
	parent, err := tx.dir(o.Parent)
	if err != nil {
		return Reply{}, err
	}
	if err := tx.v.May(parent, &tx.c.Cred, MayWrite|MayExec); err != nil {
		return Reply{}, err
	}
	if parent.Nlink == 0 {
		return Reply{}, dfs.ENOENT
	}
	if err := tx.checkIno(o.Ino); err != nil {
		return Reply{}, err
	}
	in := tx.newInode(o.Ino, dfs.TypeFile|o.Mode&ModePerm)
	in.Layout, in.Area, in.Nlink = parent.Layout, parent.Area, 0
	if !o.Excl {
		tx.awaitName(in, parent)
	} else if o.Rdev == format.HolderRdev && o.Parent == dfs.RootIno && root(&tx.c.Cred) && tx.memo.level >= format.HolderFiles {
		in.Rdev, in.Expired = o.Rdev, true // the files whose data it holds count for quotas already
	}
	inheritGroup(in, parent, &tx.c.Cred)
	if err := tx.inheritACL(in, parent, o.Umask); err != nil {
		return Reply{}, err
	}
	tx.created(in)
	return tx.attr(in), tx.orphan(in.Ino)
}

// newInode makes an inode of the caller with one name.
func (tx *tx) newInode(ino dfs.Ino, mode uint32) *row.Inode {
	in := tx.blankInode()
	in.Attr = dfs.Attr{
		Ino: ino, Mode: mode, Nlink: 1, UID: tx.c.Cred.UID, GID: tx.c.Cred.GID,
		Atime: tx.c.Time, Mtime: tx.c.Time, Btime: tx.c.Time,
	}
	return in
}

// created adds a new inode to those that flush writes.
func (tx *tx) created(in *row.Inode) {
	tx.keep(in)
	tx.change(in)
	tx.counts.Files++
}

// checkIno refuses a number that the session was not given, or that is in use.
func (tx *tx) checkIno(ino dfs.Ino) error {
	granted := false
	for _, r := range tx.tally.Inodes {
		granted = granted || r.Contains(uint64(ino))
	}
	if !granted {
		return dfs.EINVAL
	}
	in, err := tx.inode(ino)
	if err == nil && in != nil {
		err = dfs.EINVAL
	}
	return err
}

// inheritGroup sets the group of a new inode as Linux's inode_init_owner does. A setgid folder passes its group to
// all new inodes, and its bit to subfolders. A program that is not in that group cannot make a setgid file.
func inheritGroup(in, parent *row.Inode, cred *dfs.Cred) {
	if parent.Mode&modeSetgid == 0 {
		return
	}
	in.GID = parent.GID
	if in.IsDir() {
		in.Mode |= modeSetgid
	} else if in.Mode&(modeSetgid|modeGroupX) == modeSetgid|modeGroupX &&
		!cred.Checked && !root(cred) && !inGroup(cred, in.GID) {
		in.Mode &^= modeSetgid
	}
}

// attr adds the inode to the reply, as it is when the operation ends.
func (tx *tx) attr(in *row.Inode) Reply {
	tx.settleWritten(in)
	return Reply{Attr: new(tx.v.AttrOf(in))}
}
