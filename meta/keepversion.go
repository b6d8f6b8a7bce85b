package meta

import (
	"cmp"

	"dfs"
	"dfs/internal/protocol/format"
	"dfs/meta/row"
	"dfs/meta/versions"
	"dfs/object"
)

// This file keeps the versions of S3 when any command changes or removes a file. So no such command has to know of locks.

// vacated is a key whose file has lost its name.
type vacated struct {
	*versions.Key
	dir  *row.Inode
	part string
}

// vacate notes that an inode is about to lose a name, and returns its key; nil if that has no versions.
func (tx *tx) vacate(in, dir *row.Inode, name string) (*versions.Key, error) {
	if dir.S3.Versions.Bucket == 0 {
		return nil, nil
	}
	part, ok := versions.PartToKeep(name, in)
	k, err := versions.At(tx.t, dir, part)
	if !ok || k == nil {
		return nil, err
	} else if in.IsDir() {
		moved, err := tx.takeMoved(in, "")
		if err != nil {
			return nil, err
		}
		if r, _ := tx.c.Op.(*Rename); moved != 0 || r != nil && r.Parent == dir.Ino && r.Name == name { // its versions stay behind, where neither its new parents nor a later chmod would guard them
			in = &row.Inode{Attr: in.Attr}
			in.Mode, in.Flags = in.Mode&^0o077, in.Flags&^dfs.FlagAccessACL
		}
		return nil, k.LeaveFolder(tx.t, in, dir, tx.c.Time)
	}
	tx.vacated = append(tx.vacated, vacated{k, dir, part})
	return k, nil
}

// markVacated ends each command. A key with old versions that has got no other file gets a delete marker.
func (tx *tx) markVacated() error {
	for _, x := range tx.vacated {
		found, err := (&KeyReader{V: tx.v, Inode: tx.anyInode}).occupants(x.dir, x.part)
		newest, rowErr := x.Newest(1)
		if err = cmp.Or(err, rowErr); err == nil && (found.object == nil || found.object.IsDir()) && len(newest) > 0 && newest[0].Ino != 0 {
			_, err = tx.addMarker(x.Key, x.dir)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// newMarker returns the inode for a delete marker, without a number. dir is the deepest folder of the key.
func (tx *tx) newMarker(dir *row.Inode) *row.Inode {
	in := tx.newInode(0, dfs.TypeFile)
	in.Layout, in.Area, in.Nlink = dir.Layout, dir.Area, 0
	inheritGroup(in, dir, &tx.c.Cred)
	return in
}

func (tx *tx) addMarker(k *versions.Key, dir *row.Inode) (_ Reply, err error) {
	in := tx.newMarker(dir)
	if in.Ino, err = tx.nextIno(); err != nil {
		return Reply{}, err
	}
	o := &row.OldVersion{UID: in.UID, Marker: in.Ino}
	if tx.created(in); k.Status == object.Suspended {
		o.ID = object.NullVersion
		if err := tx.dropNull(k, false); err != nil {
			return Reply{}, err
		}
	}
	err = k.Push(tx.t, o, tx.c.Time)
	in.S3.Versions = row.VersionMarks{Bucket: k.Bucket, Key: k.Text, ID: o.ID}
	tx.noteMarker(o.ID)
	return Reply{Copied: uint64(o.ID | object.MarkerBit)}, err
}

// dropNull makes way for the next null version. A bucket with locks cannot be suspended.
// The old one stays under another id if it is not the caller's, or if the caller only adds: its key may be unable to delete.
func (tx *tx) dropNull(k *versions.Key, adds bool) error {
	p, err := k.Pick(object.NullVersion, nil, &dfs.Cred{}, tx.anyInode)
	if err != nil {
		return FailureOf(err)
	} else if p.In != nil && (adds || !k.Owns(p.In, tx.c.Cred.UID)) {
		return k.Rename(tx.t, &p, tx.newVersionID(p.In))
	}
	return tx.dropVersion(k, p.Old)
}

func (tx *tx) dropVersion(k *versions.Key, o *row.OldVersion) error {
	in, err := tx.anyInode(cmp.Or(o.Ino, o.Marker))
	if err != nil {
		return err
	}
	if err := k.Drop(tx.t, o); err != nil {
		return err
	}
	return tx.freeVersion(in)
}

// freeVersion makes an old version an orphan. It may be nil.
func (tx *tx) freeVersion(in *row.Inode) error {
	if in == nil {
		return nil
	}
	in.S3.Versions, in.Dirty = row.VersionMarks{}, true
	return tx.orphan(in.Ino)
}

// anyInode is tx.inode without the limit of the session, which must not stop a command halfway.
func (tx *tx) anyInode(ino dfs.Ino) (*row.Inode, error) {
	defer func(t *row.Tally) { tx.tally = t }(tx.tally)
	tx.tally = nil
	return tx.inode(ino)
}

// keepUnlinked comes before a file loses a name. It reports whether the inode itself has become an old version.
func (tx *tx) keepUnlinked(in, dir *row.Inode, name string) (bool, error) {
	k, err := tx.vacate(in, dir, name)
	if k == nil || !k.Keeps(in) {
		return false, err
	} else if stays, err := k.Has(in); stays || err != nil { // "a" and ".s3-f-a" were links of one file
		return false, err
	}
	return in.Nlink == 1, tx.pushVersion(k, in, in.Nlink > 1)
}

func (tx *tx) pushVersion(k *versions.Key, in *row.Inode, copies bool) (err error) {
	o := &row.OldVersion{ID: versions.IDOf(k.VersionRule, in), UID: in.UID}
	if !copies {
		tx.orphans = append(tx.orphans, in.Ino) // the session may have it open
	} else if in, err = tx.copyVersion(in); err != nil {
		return err
	}
	o.Ino = in.Ino
	err = k.Push(tx.t, o, tx.c.Time)
	in.S3.Versions.Bucket, in.S3.Versions.Key, in.S3.Versions.ID = k.Bucket, k.Text, o.ID
	return err
}

// copyVersion makes a file without a name that shares the extents of another one, and has its ETag.
func (tx *tx) copyVersion(from *row.Inode) (*row.Inode, error) {
	ino, err := tx.nextIno()
	if err != nil {
		return nil, err
	}
	digest, err := (&KeyReader{V: tx.v}).Digest(from)
	if err != nil {
		return nil, err
	}
	extents, err := tx.v.clipped(from, 0, from.Size)
	if err != nil {
		return nil, err
	}
	in := &row.Inode{Attr: from.Attr, S3: from.S3, WroteAfter: from.WroteAfter}
	in.Ino, in.Nlink, in.Size, in.Alloc, in.XattrBytes, in.S3.Digest, in.S3.DigestRow = ino, 0, 0, 0, 0, digest, false
	tx.created(in)
	if err := tx.copyXattrs(tx.v, from, in); err != nil {
		return nil, err
	}
	if err := tx.fill(in, extents); err != nil {
		return nil, err
	}
	if digest.ETag == "" {
		in.S3.Digest.ETag, err = object.ETagOf(&from.Attr, digest), tx.dropDataXattrs(in, dataXattrs[:]...)
	}
	in.Size = from.Size
	return in, err
}

// keepVersion comes before a file changes in place, once nothing can refuse the command. A copy takes over its id and lock.
func (tx *tx) keepVersion(in *row.Inode) error {
	if m := in.S3.Versions; in.IsOldVersion() { // a program still has it open
		k := &versions.Key{Rows: tx.t, Bucket: m.Bucket, Text: m.Key}
		o, err := k.Find(m.ID)
		if o == nil {
			return err
		}
		kept, err := tx.copyVersion(in)
		if err != nil {
			return err
		}
		o.Ino = kept.Ino
		if err := k.Put(tx.t, o); err != nil {
			return err
		}
		return tx.freeVersion(in)
	}
	list, err := versions.Of(tx.t, in)
	for _, k := range list {
		if err == nil && k.Keeps(in) {
			err = tx.pushVersion(k, in, true)
			in.Dirty = true
		}
	}
	if len(list) > 0 && list[0].Keeps(in) {
		in.S3.Versions = row.VersionMarks{ID: tx.newVersionID(in)}
	}
	return err
}

func (tx *tx) newVersionID(in *row.Inode) object.VersionID {
	return object.NewVersionID(tx.c.Time, uint64(in.Ino), ^in.Change)
}

// keepBytes comes before a change of a file's bytes from an offset on. all says that none of them stays.
func (tx *tx) keepBytes(in *row.Inode, from uint64, all bool) (err error) {
	var copied object.Digest
	if in.S3.DigestRow && in.Written != 0 {
		if copied, err = (&KeyReader{V: tx.v}).Digest(in); err != nil {
			return err
		}
	}
	spoils, err := versions.Spoils(tx.t, in, from, tx.c.Time)
	if err != nil {
		return err
	}
	if !all && spoils {
		quotas, err := tx.v.QuotasOf(in.Account())
		if err != nil {
			return err
		}
		all = !AnyDoubled(quotas, tx.c.Time)
	}
	if all || versions.IsSettled(in) || copied.ETag != "" {
		err = tx.keepVersion(in)
		in.S3.Versions = row.VersionMarks{}
	} else {
		versions.NoteWrite(in, from, tx.c.Time)
	}
	return err
}

// keepNamed comes before a file gets another name. The copy that a restore has just made needs no version.
// Outside of buckets with versions, mounts change names in memory, where no quota can refuse a copy. There only a lock needs one.
func (tx *tx) keepNamed(in *row.Inode, versioned bool, n versions.Naming) error {
	if finished, err := versions.IsFinished(tx.t, in, tx.c.Time); !finished || (!versioned || tx.movesSpare()) && in.S3.Versions.Lock == (object.Lock{}) || tx.tally == nil && in.S3.Versions.ID == 0 {
		return err
	}
	if err := n.ShareID(tx.t, in); err != nil || in.SameID && (n.From == nil || !n.From.Keeps(in)) {
		return err
	} else if in.SameID {
		return tx.pushVersion(n.From, in, true)
	}
	return tx.keepVersion(in)
}

// movesSpare reports whether a restore takes a file from its temporary name, which must keep no version.
func (tx *tx) movesSpare() bool {
	_, renames := tx.c.Op.(*Rename)
	return renames && tx.tally == nil
}

// keepLabels comes before a change of an extended attribute. A lock covers all of S3's, except tags and the ACL.
func (tx *tx) keepLabels(in *row.Inode, name string) error {
	if in.S3.Versions.Lock == (object.Lock{}) || !object.IsLabel(name) {
		return nil
	}
	return tx.keepVersion(in)
}

// noteRenamed dates the key that a file gets. With hard links it cannot, because their keys share the marks.
func (tx *tx) noteRenamed(in, dir *row.Inode) {
	_, links := tx.c.Op.(*Link)
	alone := in.IsFile() && in.Nlink == 1 && !links
	if alone && dir.S3.Versions.Bucket != 0 && tx.memo.level >= format.RenamedKeys {
		in.S3.Versions.Renamed = max(tx.c.Time.Sec, 0)
	}
}

// enterVersions follows a new name. An object from elsewhere must not bring an id that the key has had.
func (tx *tx) enterVersions(in, dir *row.Inode) (err error) {
	versions.Enter(in, dir)
	switch tx.c.Op.(type) {
	case *DeleteObject:
		in.NoteNewKey(tx.c.Time)
	case *Rename, *Link, *Untrash:
		in.NoteNewKey(tx.c.Time)
		tx.noteRenamed(in, dir)
		var needs bool
		if needs, err = versions.NeedsID(tx.t, in, dir, tx.movesSpare()); needs {
			in.S3.Versions.ID = tx.newVersionID(in)
		}
	}
	return err
}
