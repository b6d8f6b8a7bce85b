package meta

import (
	"bytes"
	"cmp"
	"strings"

	"dfs"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
	"dfs/meta/versions"
	"dfs/object"
)

// Publish gives a key a new file, and makes its missing folders. It does all of that, or nothing. A key that ends with
// a slash, and has no bytes, is a folder.
type Publish struct {
	Spot
	If        object.Condition
	Ino       dfs.Ino // a draft, or from the session's range
	Drafted   bool
	Layout    dfs.Layout
	Subvolume dfs.Ino      // for which the client has written the bytes
	Extents   []dfs.Extent // beside those of the draft
	Umask     uint32
	Rights    access.OldRights // from format.ObjectRights on
	Digest    object.Digest
	Xattrs    []object.Xattr
	// Keeps is Attr.Written of the file Ino, if the key keeps that file. It gets only the digest and the xattrs.
	// The command fails with ESTALE if the key has another file or other bytes.
	Keeps uint64
	Lock  object.Lock
	Parts []Entrance // of the upload that it completes. They go, so that no quota counts their bytes twice

	Origin object.Origin // only for the change feed, from format.Webhooks on
}

// publishing is what a Publish replaces.
type publishing struct {
	occupants
	aside occupant   // an object that has the name of the first new folder, and gets its escaped name
	acl   []byte     // of the replaced file
	heir  *row.Inode // see Publish.heirOf
}

func (p *publishing) replaces() bool { return p.object != nil && p.object.IsFile() }

// planPublish makes the checks that depend on the folder.
func (r *KeyReader) planPublish(dir *row.Inode, s *Spot, c *object.Condition) (p publishing, err error) {
	if !s.Unmade { // the gateway has checked the rights at the key of the upload
		err = r.May(dir, MayWrite|MayExec)
	}
	switch {
	case err != nil:
	case s.Deep():
		p.aside, err = r.inTheWay(dir, s)
	default:
		if p.occupants, err = r.occupants(dir, s.Key); err == nil && p.free == "" {
			err = object.InTheWay
		}
	}
	if err != nil {
		return p, err
	}
	if err := r.mayRemove(dir, append(p.files, p.aside)); err != nil {
		return p, err
	}
	return p, r.mayReplace(&p.occupants, c)
}

// inTheWay returns the object under the name of a missing folder. A file from a mount keeps its name, because programs know it.
func (r *KeyReader) inTheWay(dir *row.Inode, s *Spot) (occupant, error) {
	if dir.Nlink >= dfs.LinkMax {
		return occupant{}, dfs.EMLINK
	}
	names := s.Names()
	in, err := r.Named(dir, names[0])
	if err != nil || in == nil {
		return occupant{}, err
	}
	d, err := r.Digest(in)
	if level, _, failure := r.V.Level(); err != nil || failure != nil {
		return occupant{}, cmp.Or(err, failure)
	} else if level < format.MarkXattrs {
		d = in.S3.Digest
	}
	if !in.IsFile() || d.ETag == "" || len(names) == 1 || in.S3.Long != "" && in.S3.Long != names[0] && object.IsHashed(names[1]) {
		return occupant{}, object.InTheWay
	}
	if other, err := r.Named(dir, names[1]); err != nil || other != nil {
		return occupant{}, orVerdict(err, object.InTheWay)
	}
	return occupant{names[0], in}, nil
}

func (r *KeyReader) mayRemove(dir *row.Inode, list []occupant) error {
	for _, o := range list {
		if o.in != nil && !(r.Uploads && dir.S3.Uploads) {
			if err := r.V.mayRemove(r.Cred, dir, o.in); err != nil {
				return err
			}
		}
	}
	return nil
}

// reach returns the deepest folder of a key. The leader has locked the names of the spot, so only earlier commands of
// the same request can have made further ones.
func (tx *tx) reach(s Spot) (*KeyReader, Way, error) {
	if tx.tally == nil || len(s.Key) > object.UploadKeyMax || !object.IsText(s.Key) {
		return nil, Way{}, dfs.EINVAL
	}
	dir, err := tx.inode(s.Folder)
	if err != nil || dir == nil || dir.Nlink == 0 || !dir.IsDir() {
		return nil, Way{}, orVerdict(err, object.Moved)
	}
	r := &KeyReader{V: tx.v, Cred: &tx.c.Cred, Uploads: s.Uploads, Inode: tx.inode}
	w, err := r.Walk(dir, s)
	return r, w, err
}

func (o *Publish) apply(tx *tx) (Reply, error) {
	if err := o.check(); err != nil {
		return Reply{}, err
	}
	r, w, err := tx.reach(o.Spot)
	if err != nil {
		return Reply{}, err
	}
	p, err := r.planPublish(w.Dir, &w.Spot, &o.If)
	if err != nil {
		return Reply{}, err
	}
	if err := tx.mayUnlink(p.object, w.Dir); err != nil {
		return Reply{}, err
	}
	var k *versions.Key
	if !o.Uploads {
		k, err = versions.At(tx.t, w.Dir, w.Key)
	}
	if err != nil || o.Lock != (object.Lock{}) && (k == nil || !k.Locks) {
		return Reply{}, orVerdict(err, object.NoLocks)
	}
	if o.Keeps != 0 {
		return o.relabel(tx, k, p.object)
	}
	in, err := o.file(tx, w.Dir)
	if err != nil {
		return Reply{}, err
	}
	if stale, err := tx.checkFill(in, o.Extents); err != nil || stale {
		return Reply{StaleMap: stale}, err
	}

	if p.replaces() && p.object.Flags&dfs.FlagAccessACL != 0 {
		if p.acl, err = tx.t.Get(row.XattrKey(p.object.Ino, dfs.XattrAccessACL)); err == nil {
			p.acl, err = row.DecodeXattr(bytes.Clone(p.acl))
		}
		if err != nil {
			return Reply{}, err
		}
	}

	if p.heir, err = o.heirOf(r, w.Dir, p.object, tx.memo.level); err != nil {
		return Reply{}, err
	}
	dir, part := w.Dir, w.Key
	if w.Deep() {
		if dir, part, err = o.makeFolders(tx, &w, &p); err == nil && k != nil && o.Rights.Version != 0 {
			o, err = o.restoreFolders(tx, k, dir, w.Dir)
		}
		if err != nil {
			return Reply{}, err
		}
		p.free = object.Name(part)
	}
	if err := tx.dropKeys(dir, p.files...); err != nil {
		return Reply{}, err
	}
	if part == "" {
		if err := tx.unmark(dir); err != nil {
			return Reply{}, err
		}
	}
	var older []*row.OldVersion // a folder cannot be one of several versions, or have a lock
	if part == "" && k != nil {
		if older, err = k.Newest(1); err != nil {
			return Reply{}, err
		}
	}
	if part == "" && !o.Drafted && len(o.Extents)+len(older) == 0 && o.Lock == (object.Lock{}) {
		in, dir.S3.Implied, dir.S3.Kept = dir, false, dir.S3.Kept || !dir.S3.Implied
	} else if err := o.name(tx, in, dir, part, &p); err != nil {
		return Reply{}, err
	}
	in.NewBytes()
	rep, err := o.stamp(tx, k, in)
	if err != nil {
		return Reply{}, err
	}
	return rep, o.dropParts(tx, r)
}

func (o *Publish) dropParts(tx *tx, r *KeyReader) error {
	for _, e := range o.Parts {
		dir, err := tx.inode(e.Folder)
		if dir == nil || !dir.S3.Uploads {
			return FailureOf(err)
		}
		in, err := r.Named(dir, e.Name)
		if in != nil && in.Ino == e.Ino && in.Nlink == 1 && !IsProtected(in) && !IsProtected(dir) {
			in.Expired, err = true, tx.dropKeys(dir, occupant{e.Name, in})
		}
		if err = FailureOf(err); err != nil {
			return err
		}
	}
	return nil
}

// relabel replaces what S3 has said of a file. The file keeps its owner, and mounts that have it open go on writing to it.
func (o *Publish) relabel(tx *tx, k *versions.Key, in *row.Inode) (Reply, error) {
	if in == nil || !in.IsFile() || in.Ino != o.Ino || in.Written != o.Keeps {
		return Reply{}, dfs.ESTALE
	}
	if in.UID != tx.c.Cred.UID { // the owner could give itself that right
		if err := tx.v.May(in, &tx.c.Cred, MayWrite); err != nil {
			return Reply{}, err
		}
	}
	if err := tx.mayKeep(in, 0); err != nil {
		return Reply{}, err
	}
	if err := tx.keepVersion(in); err != nil {
		return Reply{}, err
	}
	if err := tx.dropObjectXattrs(in); err != nil {
		return Reply{}, err
	}
	return o.stamp(tx, k, in)
}

// label gives an inode the digest, the xattrs and the time of the command.
func (o *Publish) label(tx *tx, in *row.Inode) (Reply, error) {
	for _, x := range o.Xattrs {
		if err := tx.putXattr(in, object.XattrPrefix+x.Name, []byte(x.Value)); err != nil {
			return Reply{}, err
		}
	}
	in.S3.Digest, in.Mtime = o.Digest, tx.c.Time
	tx.change(in)
	return tx.attr(in), nil
}

func (o *Publish) check() error {
	_, err := access.ParseACL(o.Rights.ACL)
	return cmp.Or(object.CheckLabels(o.Xattrs, o.Digest), err)
}

// file returns the draft, or an inode that the command does not write yet.
func (o *Publish) file(tx *tx, dir *row.Inode) (in *row.Inode, err error) {
	if o.Drafted {
		in, err = tx.draft(o.Ino)
	} else if err = tx.checkIno(o.Ino); err == nil {
		in, err = tx.newInode(o.Ino, dfs.TypeFile), tx.checkLayout(o.Layout, dir)
		in.Layout, in.Area = o.Layout, o.Subvolume
	}
	if err != nil {
		return nil, err
	}
	// A part has the policy of its object. A draft keeps that of its beginning, as an open file does, unless that is less
	// safe: a conversion cannot wait for a draft whose folder was replaced.
	keeps := o.Uploads || o.Drafted && (tx.memo.level < format.DraftPolicies || in.Layout.Parity() >= dir.Layout.Parity())
	if in.Area != dir.Area || in.Layout != dir.Layout && !keeps {
		err = object.Foreign
	}
	return in, err
}

// makeFolders makes the missing folders of a key, and returns the last one with the rest of the key.
func (o *Publish) makeFolders(tx *tx, w *Way, p *publishing) (dir *row.Inode, key string, err error) {
	dir, key = w.Dir, w.Key
	if aside := p.aside; aside.in != nil {
		tx.change(aside.in)
		if err = tx.takeName(dir, aside); err == nil {
			err = tx.putName(dir, occupant{object.Escaped(aside.name), aside.in}, aside.name)
		}
	}
	if w.Unmade && err == nil {
		dir, err = o.makeFolder(tx, dir, object.UploadsName, "", false)
	}
	for part, rest := object.Cut(key); object.IsFolder(part) && err == nil; part, rest = object.Cut(key) {
		dir, err = o.makeFolder(tx, dir, object.Name(part), part, strings.Count(key, "/") <= int(o.Rights.Closed))
		if key = rest; err == nil && p.heir != nil && (o.Rights.Closed == 0 || o.Rights.Restores) {
			dir.UID, dir.GID = p.heir.UID, p.heir.GID
		}
	}
	return dir, key, err
}

func (o *Publish) makeFolder(tx *tx, parent *row.Inode, name, part string, private bool) (*row.Inode, error) {
	ino, err := tx.nextIno()
	if err != nil {
		return nil, err
	}
	in := tx.newInode(ino, dfs.TypeDir|0o777)
	if private {
		in.Mode &^= groupAndOthers
	}
	in.Nlink, in.Parent, in.Layout, in.Area = 2, parent.Ino, parent.Layout, parent.Area
	in.S3.Implied, in.S3.Uploads = true, o.Uploads
	tx.created(in)
	if inheritGroup(in, parent, &tx.c.Cred); o.Uploads {
		if in.Mode &^= 0o077; name == object.UploadsName { // the folders in it belong to their users
			in.UID = parent.UID
		}
	} else if err := tx.inheritACL(in, parent, o.Umask); err != nil {
		return nil, err
	}
	return in, tx.putName(parent, occupant{name, in}, part)
}

// name makes a file whole, and puts it into its folder.
func (o *Publish) name(tx *tx, in, dir *row.Inode, part string, p *publishing) error {
	if o.Drafted {
		if err := tx.adopt(in); err != nil {
			return err
		}
	} else {
		tx.created(in)
	}
	if in.Nlink, in.Expired, in.Mode = 1, false, dfs.TypeFile|0o666; p.replaces() {
		in.Mode &= p.object.Mode | 0o600 // a private file stays so
	}
	if o.Uploads && (o.Drafted || len(o.Extents) > 0) { // the object may go to a folder that the bucket's owner cannot read
		in.Mode &^= 0o077
	}
	if inheritGroup(in, dir, &tx.c.Cred); p.heir != nil {
		in.UID, in.GID = p.heir.UID, p.heir.GID
	}
	if err := o.setRights(tx, in, dir, p); err != nil {
		return err
	}
	if err := tx.fill(in, o.Extents); err != nil {
		return err
	}
	return tx.putName(dir, occupant{p.free, in}, part)
}

// heirOf returns the inode whose owner and group a new file gets; nil: it gets those of the user. That is the replaced file, if
// the user could as well have written into it. What root adds belongs to the owner of the folder.
func (o *Publish) heirOf(r *KeyReader, dir, old *row.Inode, level uint32) (*row.Inode, error) {
	switch {
	case o.Rights.Restores && root(r.Cred) && !o.Uploads && (old == nil || o.Rights.Restricts()):
		return &row.Inode{Attr: dfs.Attr{UID: o.Rights.UID, GID: o.Rights.GID}}, nil
	case level < format.ObjectRights || o.Uploads || o.Rights.Restricts():
	case old != nil && old.IsFile():
		if err := r.V.May(old, r.Cred, MayWrite); err != nil && old.UID != r.Cred.UID {
			return nil, FailureOf(err)
		}
		return old, nil
	case root(r.Cred) && dir.UID != 0:
		return dir, nil
	}
	return nil, nil
}

// keepRights lets all use the new file as they could use the one that it replaces. An ACL names a former owner.
func (p *publishing) keepRights(tx *tx, in *row.Inode) error {
	old := p.object
	list, err := access.ParseACL(p.acl)
	if in.Mode, in.GID = dfs.TypeFile|old.Mode&0o777, old.GID; in.UID != old.UID {
		list = list.HandOver(&old.Attr)
		in.Mode = dfs.TypeFile | list.Mode()
	}
	if list == nil || list.Minimal() {
		return FailureOf(err)
	}
	return tx.putXattr(in, dfs.XattrAccessACL, list.Encode())
}

// setRights gives the new file the ACL of the one that it replaces. It also keeps the old group if the mode or the ACL treats
// that group differently from others. Else other users could read the new file.
func (p *publishing) setRights(tx *tx, in, dir *row.Inode, umask uint32) error {
	if !p.replaces() {
		return tx.inheritACL(in, dir, umask)
	}
	if p.acl != nil || (p.object.Mode>>3^p.object.Mode)&0o7 != 0 {
		in.GID = p.object.GID
	}
	if p.acl == nil { // the default ACL of the folder would let further users in
		in.Mode &^= umask & 0o777
		return nil
	}
	in.Mode = dfs.TypeFile | p.object.Mode&0o777
	return tx.putXattr(in, dfs.XattrAccessACL, p.acl)
}

// putName adds a free name for a part.
func (tx *tx) putName(dir *row.Inode, o occupant, part string) error {
	if object.IsHashed(o.name) {
		o.in.S3.Long = part
	}
	if o.in.S3.Outdone = false; o.in.IsFile() && o.name != object.Name(part) {
		dir.S3.Aside = true
	}
	b, err := tx.v.Bucket(dir.Ino, o.name)
	if err != nil {
		return err
	}
	tx.changeDir(dir, 1, isDir(o.in))
	return tx.addName(b, o.name, o.in)
}

// mayOutdo refuses a new file that would replace an object which the caller may not remove. See outdo.
func (tx *tx) mayOutdo(dir *row.Inode, name string, mode uint32) error {
	return tx.outdoVerdict(dir, name, mode, nil)
}

// outdoVerdict is mayOutdo with a verdict for an object that the caller may remove.
func (tx *tx) outdoVerdict(dir *row.Inode, name string, mode uint32, taken error) error {
	if !dir.S3.Aside || mode&dfs.TypeMask != dfs.TypeFile || object.IsEscaped(name) || tx.memo.level < format.EscapedNames {
		return nil
	}
	old, err := (&KeyReader{V: tx.v, Inode: tx.v.InodeRow}).Named(dir, object.Escaped(name))
	if old == nil || !old.IsFile() || old.S3.Outdone {
		return FailureOf(err)
	}
	if access.Sticks(&dir.Attr, &old.Attr, &tx.c.Cred) {
		return dfs.EPERM
	}
	return cmp.Or(tx.v.mayChange(dir, access.Alters), tx.v.mayChange(old, access.Alters), taken)
}

// outdo follows a new entry of a folder. A file from a mount replaces the object that has stood aside under the escaped name.
// Without the mark, that object would come back when the mount removes its file. The leader removes its name afterwards.
func (tx *tx) outdo(dir *row.Inode, e row.Dentry) error {
	if !dir.S3.Aside || e.Mode != dfs.TypeFile || object.IsEscaped(e.Name) {
		return nil
	}
	r := KeyReader{V: tx.v, Inode: tx.inode}
	old, err := r.Named(dir, object.Escaped(e.Name))
	if old != nil && old.IsFile() && old.Ino != e.Ino && tx.v.mayChange(old, access.Alters) == nil {
		err = tx.keepVersion(old)
		old.S3.Outdone, old.Dirty, tx.outdoes = true, true, &Entrance{Folder: dir.Ino, Name: e.Name}
	}
	if IsVerdict(err) { // the caller cannot see that file, which must not fail its own change
		return nil
	}
	return err
}

// takeName removes a name that exists, and leaves its inode as it is.
func (tx *tx) takeName(dir *row.Inode, o occupant) error {
	b, err := tx.v.Bucket(dir.Ino, o.name)
	if err != nil {
		return err
	}
	tx.changeDir(dir, -1, -isDir(o.in))
	return tx.removeName(b, b.Find(o.name))
}

// dropKeys removes files or empty folders. The trash takes no part of an upload.
func (tx *tx) dropKeys(dir *row.Inode, list ...occupant) (err error) {
	if len(list) == 2 && dir.S3.Versions.Bucket != 0 { // the hidden file is the older version
		list = []occupant{list[1], list[0]}
	}
	for _, o := range list {
		if err = tx.takeName(dir, o); err != nil {
			return err
		}
		if dir.S3.Uploads || o.in.S3.Uploads || o.in == tx.doomed {
			err = tx.dropForGood(&TreeJob{}, o.in, dir, o.name)
		} else {
			err = tx.dropLink(o.in, dir, o.name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// unmark takes from a folder what a client has put under its key.
func (tx *tx) unmark(dir *row.Inode) error {
	if dir.S3.Digest.ETag == "" {
		return nil
	}
	dir.S3.Digest, dir.S3.Implied = object.Digest{}, true
	tx.change(dir)
	return tx.dropObjectXattrs(dir)
}

func (tx *tx) dropObjectXattrs(in *row.Inode) error {
	list, err := tx.v.ObjectXattrs(in)
	if err != nil {
		return err
	}
	for _, x := range list {
		name := object.XattrPrefix + x.Name
		in.XattrBytes -= uint32(len(name)) + 1
		if err := tx.t.Delete(row.XattrKey(in.Ino, name)); err != nil {
			return err
		}
	}
	return nil
}

// chargesOfPublish is chargeOfPublish for the user who gets the file, and with it the bytes of the draft.
func (v View) chargesOfPublish(o *Publish, cred *dfs.Cred) (from, to row.Charge, err error) {
	r := &KeyReader{V: v, Cred: cred, Inode: v.InodeRow}
	to, err = v.chargeOfPublish(o, cred)
	dir, dirErr := v.ExistingInode(o.Folder)
	level, _, levelErr := v.Level()
	if err = cmp.Or(err, dirErr, levelErr); err != nil {
		return from, to, err
	}
	old, err := r.Object(&Way{Spot: o.Spot, Dir: dir})
	heir, heirErr := o.heirOf(r, dir, old, level)
	if err = cmp.Or(err, heirErr); err != nil || heir == nil {
		return from, to, err
	}
	to.Account.UID, to.Account.GID = heir.UID, heir.GID
	draft, err := v.InodeRow(o.Ino)
	if draft != nil && o.Drafted {
		draft.Expired = false
		from = draft.Charge()
		to.Use = to.Use.Plus(from.Use)
	}
	return from, to, err
}

// chargeOfPublish returns what the command adds to quotas. As with a rename, the replaced file counts until it is freed.
func (v View) chargeOfPublish(o *Publish, cred *dfs.Cred) (row.Charge, error) {
	c, err := v.chargeOfCreate(&Create{Parent: o.Folder}, cred)
	c.Use = dfs.Use{Bytes: bytesOf(o.Extents), Files: int64(strings.Count(o.Key, "/"))}
	if o.Unmade {
		c.Use.Files++
	}
	if !o.Drafted && o.Keeps == 0 && (len(o.Extents) > 0 || o.Key != "" && !object.IsFolder(o.Key)) {
		c.Use.Files++
	}
	return c, err
}
